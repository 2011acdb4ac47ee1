//! The start of a fault: the leader stores it, the nodes get it with their assignments, and only
//! then this manager gives it an end, which puts it in force.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::timeout;
use tonic::{Code, Status};
use weft_model::{NodeId, fault::Fault};
use weft_proto::{
    convert::{
        details::with_reason,
        fault::duration_of,
        reason::Reason,
        status::{hinted, invalid, outcome_unknown},
    },
    v1::{AddFaultRequest, AddFaultResponse, fault_sync_service_client::FaultSyncServiceClient},
};

use super::{CONFIRMATION, end_now, end_of, find, hostname, shown, store, sync};
use crate::{
    fault_board::End,
    manager::Manager,
    shared::{Core, no_leader},
};

/// Longest wait for an election.
const LEADER_WAIT: Duration = Duration::from_secs(2);

pub(super) async fn add(
    manager: &Manager,
    request: AddFaultRequest,
) -> Result<AddFaultResponse, Status> {
    let core = &manager.core;
    let duration = duration_of(request.duration.as_ref()).map_err(|error| invalid(&error))?;
    let AddFaultResponse { fault, mut warnings } = store_at_leader(manager, request).await?;
    let name = fault.unwrap_or_default().id;
    let id = name.parse().map_err(|_| Status::internal("the leader has named no fault"))?;
    sync::await_stored(core, id).await?;
    let fault = find(core, &core.store.view(), &name)?;
    match begin(core, &fault, duration).await {
        Ok(more) => warnings.extend(more),
        Err(why) => {
            end_now(core, &[fault.id], "").await;
            let hint = "weft node ls, weft fault ls; on that node: weft doctor";
            let status = hinted(
                Code::FailedPrecondition,
                format!("the fault was withdrawn: {why}"),
                Some(hint),
            );
            return Err(with_reason(status, Reason::FaultNotConfirmed));
        }
    }
    Ok(AddFaultResponse { fault: Some(shown(core, &core.store.view(), &fault)), warnings })
}

async fn store_at_leader(
    manager: &Manager,
    request: AddFaultRequest,
) -> Result<AddFaultResponse, Status> {
    let core = &manager.core;
    let mut leadership = core.store.leadership();
    let _ = timeout(LEADER_WAIT, leadership.wait_for(|now| now.leader.is_some())).await;
    if manager.is_leader() {
        return store::store(manager, request).await;
    }
    let leader = leadership.borrow().leader.clone().ok_or_else(|| no_leader(core))?;
    let line =
        core.channels.manager(&leader.address).map_err(|it| Status::internal(it.to_string()))?;
    match FaultSyncServiceClient::new(line.channel.clone()).store(request).await {
        Ok(answer) => Ok(answer.into_inner()),
        // A status that the leader has sent has no source.
        Err(status) if std::error::Error::source(&status).is_some() => {
            Err(outcome_unknown(format!("the leader at {} does not answer", leader.address)))
        }
        Err(status) => Err(status),
    }
}

/// Puts a fault in force, and returns warnings. Fails with the reason to withdraw it.
async fn begin(core: &Core, fault: &Fault, duration: Duration) -> Result<Vec<String>, String> {
    let (id, needs_all) = (fault.id, fault.spec.is_between_nodes());
    // Tasks may move meanwhile.
    let missing = |serial| {
        let (state, heard) = (core.store.view(), core.faults.heard(id));
        let mut nodes = state.nodes_of_fault(&fault.spec);
        nodes.retain(|node| heard.get(node).is_none_or(|it| it.report.serial < serial));
        nodes
    };
    let name = |node: &NodeId| hostname(&core.store.view(), *node);
    let unanswered = |nodes: &BTreeSet<NodeId>| {
        format!("no answer from {}", nodes.iter().map(name).collect::<Vec<_>>().join(", "))
    };
    // A retry finds the fault begun.
    if end_of(core, &core.store.view(), id).is_none() {
        if needs_all {
            // Assignments do not cross a partition.
            let known = core.faults.wait(CONFIRMATION, || missing(0).is_empty());
            tokio::join!(known, sync::introduce(core, fault));
            let unaware = missing(0);
            if !unaware.is_empty() {
                return Err(unanswered(&unaware));
            }
        }
        sync::announce(core, vec![(id, End::after(1, duration))], "").await;
    }
    let is_away =
        |node: &NodeId| !needs_all && core.store.view().node(*node).is_none_or(|it| !it.in_touch());
    core.faults.wait(CONFIRMATION.min(duration), || missing(1).iter().all(is_away)).await;
    let mut heard = core.faults.heard(id).into_iter();
    if let Some((node, heard)) = heard.find(|(_, heard)| !heard.report.error.is_empty()) {
        return Err(format!("{}: {}", name(&node), heard.report.error));
    }
    match missing(1) {
        nodes if nodes.is_empty() => Ok(Vec::new()),
        nodes if needs_all => Err(unanswered(&nodes)),
        nodes => Ok(vec![format!(
            "{}; the fault begins there when the managers are reached",
            unanswered(&nodes)
        )]),
    }
}
