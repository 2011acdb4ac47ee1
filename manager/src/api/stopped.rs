//! The calls of a daemon that was stopped on purpose.
//!
//! The daemon reports its stop, and a process that it leaves behind repeats that in place of its
//! heartbeats. When these calls end, the dispatcher treats the node like any silent one.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use weft_model::{Command, NodeId, object::NodeState};
use weft_proto::{
    convert::{session::Reports, value},
    v1::{StoppedRequest, StoppedResponse},
};

use crate::{
    dispatcher::{
        report_commands,
        stopped::{STOPPED, has_members, mark},
    },
    manager::Manager,
    shared::Core,
};

/// Longest wait for the other nodes to apply the change, and the interval of the checks.
const APPLIED_WITHIN: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(10);

/// Records the stop of a node's daemon, and answers how long its tasks are still kept.
pub(super) async fn take(
    manager: &Manager,
    id: NodeId,
    request: &StoppedRequest,
) -> Result<StoppedResponse, Status> {
    let reports = Reports::from_wire(&request.reports)
        .map_err(|error| Status::invalid_argument(format!("{error}: {}", error.source)))?;
    let (core, state) = (&manager.core, manager.current().await?);
    let done = Ok(StoppedResponse::default());
    let (Some(node), Some(cluster)) = (state.node(id), state.cluster()) else { return done };
    if node.state == NodeState::Down || !core.sessions.stop(id, &request.boot_id, Instant::now()) {
        return done;
    }
    for command in report_commands(&state, id, reports.reports) {
        core.write(vec![command]).await?;
    }
    let grace = cluster.spec.daemon_grace();
    let limit = grace.max(node.spec.down_after.unwrap_or(core.timings.down));
    let passed = match node.state {
        NodeState::Silent => core.clock.now().since(node.since),
        NodeState::Unknown | NodeState::Ready | NodeState::Down => Duration::ZERO,
    };
    if passed >= limit {
        let message = format!("{STOPPED} for more than {} s", limit.as_secs());
        core.write(vec![Command::SetNodeState { id, state: NodeState::Down, message }]).await?;
        return done;
    }
    let stopped = !request.withdraw;
    if node.state != NodeState::Silent || node.description.stopped != stopped {
        let message = STOPPED.to_owned();
        let silent = Command::SetNodeState { id, state: NodeState::Silent, message };
        core.write(vec![mark(node, stopped), silent]).await?;
        // The caller is about to stop this leader. A slow node must not prevent that.
        if stopped && id == core.node {
            let _ = timeout(APPLIED_WITHIN, applied_by_others(core)).await;
        }
    }
    // The caller asks again for a while, and then stops its containers anyway.
    if request.withdraw && timeout(APPLIED_WITHIN, applied_by_others(core)).await.is_err() {
        return Err(Status::unavailable("other nodes still send connections to this one"));
    }
    let is_needed = stopped && has_members(&core.store.view(), id);
    Ok(StoppedResponse { remaining: is_needed.then(|| value::duration(limit - passed)) })
}

async fn applied_by_others(core: &Core) {
    let revision = core.store.view().revision();
    // After a change of the leader, a node may have no session yet.
    let is_behind = || {
        let (state, applied) = (core.store.view(), core.sessions.all_applied());
        state
            .nodes()
            .any(|it| it.in_touch() && applied.get(&it.id).is_none_or(|done| *done < revision))
    };
    while is_behind() {
        sleep(POLL).await;
    }
}
