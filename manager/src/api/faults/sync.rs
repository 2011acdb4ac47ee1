//! The calls between nodes that begin, renew and end faults.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Response, Status, transport::Channel};
use weft_identity::spared_channel;
use weft_model::{
    fault::{Fault, FaultId},
    spec::Role,
};
use weft_proto::{
    convert::{
        fault::time_left,
        status::{RETRY, hinted},
    },
    v1::{
        self, fault_sync_service_client::FaultSyncServiceClient,
        fault_sync_service_server::FaultSyncService,
    },
};

use super::{CONFIRMATION, end_of, store};
use crate::{
    api::{Answer, Api, calling_node},
    fault_board::End,
    shared::Core,
};

/// Longest time for which a node's call waits for news.
const NEWS_WAIT: Duration = Duration::from_secs(1);
/// Time for which an announcement is repeated, the pause between attempts, and the part of that time
/// for which the caller waits.
const ANNOUNCE_FOR: Duration = Duration::from_secs(10);
const ANNOUNCE_PAUSE: Duration = Duration::from_millis(500);
const ANNOUNCE_WAIT: Duration = Duration::from_millis(200);
/// Longest wait for nodes to apply a revision, and the interval at which that is checked.
const APPLIED_WAIT: Duration = Duration::from_secs(2);
const APPLIED_POLL: Duration = Duration::from_millis(10);

#[tonic::async_trait]
impl FaultSyncService for Api {
    async fn sync(
        &self,
        request: Request<v1::SyncFaultsRequest>,
    ) -> Answer<v1::SyncFaultsResponse> {
        let (core, node) = (&self.manager()?.core, calling_node(&request)?);
        let v1::SyncFaultsRequest { reports, round } = request.into_inner();
        let (mut rounds, mut changes) = (core.faults.rounds(), core.store.watch());
        let applied: Vec<_> = reports.iter().map(|it| (FaultId(it.fault), it.serial)).collect();
        core.faults.record(&core.store.view(), node, round, reports);
        let newer = || {
            let state = core.store.view();
            let ends = applied.iter().filter_map(|(id, serial)| {
                Some(end_of(core, &state, *id).filter(|end| end.serial > *serial)?.to_wire(*id))
            });
            ends.collect::<Vec<_>>()
        };
        tokio::select! {
            () = sleep(if applied.is_empty() { Duration::ZERO } else { NEWS_WAIT }) => {}
            _ = rounds.wait_for(|now| *now != round) => {}
            _ = changes.wait_for(|_| !newer().is_empty()) => {}
        }
        let round = *rounds.borrow();
        Ok(Response::new(v1::SyncFaultsResponse { ends: newer(), round }))
    }

    async fn announce(
        &self,
        request: Request<v1::AnnounceFaultsRequest>,
    ) -> Answer<v1::AnnounceFaultsResponse> {
        let core = &self.manager()?.core;
        let v1::AnnounceFaultsRequest { ends, request_id } = request.into_inner();
        let (new, ends): (Vec<&v1::FaultEnd>, Vec<_>) =
            ends.iter().partition(|end| end.serial == 0);
        let ends =
            ends.iter().map(|end| (FaultId(end.fault), End::after(end.serial, time_left(end))));
        core.faults.set(&ends.collect::<Vec<_>>(), &request_id);
        for fault in new {
            await_stored(core, FaultId(fault.fault)).await?;
        }
        Ok(Response::new(v1::AnnounceFaultsResponse {}))
    }

    async fn store(&self, request: Request<v1::AddFaultRequest>) -> Answer<v1::AddFaultResponse> {
        store::store(&self.manager()?, request.into_inner()).await.map(Response::new)
    }

    async fn await_applied(
        &self,
        request: Request<v1::AwaitAppliedRequest>,
    ) -> Answer<v1::AwaitAppliedResponse> {
        let (core, revision) = (&self.manager()?.core, request.get_ref().revision);
        let state = core.store.view();
        let mut nodes =
            Vec::from_iter(state.faults().flat_map(|it| state.nodes_of_fault(&it.spec)));
        nodes.retain(|id| state.node(*id).is_some_and(|node| node.in_touch()));
        let applied = async {
            while nodes.iter().any(|node| core.sessions.applied(*node).unwrap_or(0) < revision) {
                sleep(APPLIED_POLL).await;
            }
        };
        let _ = timeout(APPLIED_WAIT, applied).await;
        Ok(Response::new(v1::AwaitAppliedResponse {}))
    }
}

/// Sets new ends on this manager, from which the nodes fetch them, and on all others that answer.
pub(super) async fn announce(core: &Core, ends: Vec<(FaultId, End)>, request: &str) {
    if ends.is_empty() {
        return;
    }
    core.faults.set(&ends, request);
    let state = core.store.view();
    let others = state.nodes().filter(|it| it.spec.role == Role::Manager && it.id != core.node);
    let told = others.map(|node| {
        let channel = spared_channel(&core.identity, node.description.address);
        let telling = timeout(ANNOUNCE_FOR, tell(channel, ends.clone(), request.to_owned()));
        weft_proto::task::spawn(core.closing.clone().run_until_cancelled_owned(telling))
    });
    let _ = timeout(ANNOUNCE_WAIT, join_all(told.collect::<Vec<_>>())).await;
}

/// Waits until the managers that a fault names have it in their states. One that is cut off without
/// it could not list or remove it.
pub(super) async fn introduce(core: &Core, fault: &Fault) {
    let state = core.store.view();
    let named = state.nodes_of_fault(&fault.spec).into_iter().filter_map(|id| state.node(id));
    let others = named.filter(|it| it.spec.role == Role::Manager && it.id != core.node);
    let told = others.map(|node| {
        let channel = spared_channel(&core.identity, node.description.address);
        tell(channel, vec![(fault.id, End::after(0, Duration::ZERO))], String::new())
    });
    let _ = timeout(CONFIRMATION, join_all(told.collect::<Vec<_>>())).await;
}

/// Waits until this manager has applied the addition of a fault.
pub(super) async fn await_stored(core: &Core, id: FaultId) -> Result<(), Status> {
    let mut changes = core.store.watch();
    let applied = changes.wait_for(|_| {
        let state = core.store.view();
        state.fault(id).is_some() || state.has_removed_fault(id)
    });
    let behind = |_| hinted(Code::Unavailable, "this manager is behind the leader", Some(RETRY));
    timeout(CONFIRMATION, applied).await.map(drop).map_err(behind)
}

async fn tell(channel: Channel, ends: Vec<(FaultId, End)>, request_id: String) {
    let mut client = FaultSyncServiceClient::new(channel);
    loop {
        let ends = ends.iter().map(|(id, end)| end.to_wire(*id)).collect();
        let request = v1::AnnounceFaultsRequest { ends, request_id: request_id.clone() };
        if client.announce(request).await.is_ok() {
            return;
        }
        sleep(ANNOUNCE_PAUSE).await;
    }
}
