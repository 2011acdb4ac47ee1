//! Leaving a cluster.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use tonic::{Code, Status};
use weft_identity::HostPort;
use weft_manager::manager::Manager;
use weft_model::{
    assignments::{Item, Key},
    object::MoveStage,
    spec::Role,
};
use weft_proto::{
    convert::status::{hinted, is_copy, locked_with_hint},
    v1::{
        self, UpdateNodeRequest, dispatcher_service_client::DispatcherServiceClient,
        node_service_client::NodeServiceClient,
    },
};

use super::disk_error;
use crate::{
    node::{Joined, Node},
    refusal::not_a_member,
    vote::{self, Vote},
};

/// Maximum time to wait for the other managers to remove this one from Raft.
const DEMOTION_DEADLINE: Duration = Duration::from_secs(15);
/// Pause after a demotion that has failed.
const RETRY: Duration = Duration::from_millis(500);
const VOTE_LEFT: &str = "the other managers have not confirmed the removal of this one; on one of them: \
    weft node rm --force NODE, or if they have lost their quorum: weft cluster init --force-new-cluster";
/// Timeout for notifying the managers about leaving; the node leaves without them.
const NOTIFY_DEADLINE: Duration = Duration::from_secs(5);

/// Leaves the cluster and removes all its data from this machine. Returns warnings.
pub async fn leave(node: &Arc<Node>, force: bool) -> Result<Vec<String>, Status> {
    let _changing = node.changing.lock().await;
    let Some(joined) = node.joined() else {
        return leave_locked(node, force).await;
    };
    let is_refused = || node.worker().session_status().borrow().copy;
    let only_copies = volumes_leaving(node, force)?;
    let mut warnings = Vec::new();
    match node.manager() {
        Some(manager) if !force => check_demoted(node, &joined, &manager).await?,
        Some(manager) if !is_refused() => {
            let removed = step_down(node, &joined, &manager);
            if tokio::time::timeout(DEMOTION_DEADLINE, removed).await.is_err() {
                tracing::warn!("leaving the cluster while this manager may still be a Raft voter");
                warnings.push(VOTE_LEFT.to_owned());
            }
        }
        Some(_) | None => {}
    }
    let managers = node.known_managers();
    let was_refused = is_refused();
    node.exit().await;
    warnings.extend(leave_as_worker(node).await);
    if was_refused || notify_leave(&joined, managers, force).await == Caller::Copy {
        tracing::info!("leaving as the copy of a node that stays in the cluster");
        let marked = node.worker().mark_volumes_as_copies().await;
        marked.map_err(|error| Status::internal(error.to_string()))?;
    } else {
        warnings.extend(only_copies);
    }
    node.membership().erase().map_err(disk_error)?;
    Ok(warnings)
}

/// Returns a warning for each volume that leaves the cluster with this node. Fails during a move,
/// by which the user has asked to keep the data in the cluster.
fn volumes_leaving(node: &Node, force: bool) -> Result<Vec<String>, Status> {
    let assignments = Arc::clone(&node.worker().assigned().borrow().1);
    let Some(Item::Node(own)) = assignments.items.get(&Key::Node) else { return Ok(Vec::new()) };
    let moves = assignments.moves().filter(|(_, it)| it.stage < MoveStage::Arrived && !force);
    let mut moving = moves.flat_map(|(_, it)| it.spec.volumes.keys());
    if let Some(name) = moving.find(|name| own.volumes.contains_key(*name)) {
        let what = format!("this node has the only copy of volume {name}, which is being moved");
        let hint = "wait until a manager shows the move as done: weft volume moves; or weft cluster leave --force";
        return Err(hinted(Code::FailedPrecondition, what, Some(hint)));
    }
    let notice = |name| {
        format!(
            "this host has the only copy of volume {name}; the services that mount it are down until the host joins again"
        )
    };
    Ok(own.volumes.keys().map(notice).collect())
}

/// Removes the cluster data of a locked manager. Without its certificate, it cannot notify the
/// other managers.
async fn leave_locked(node: &Arc<Node>, force: bool) -> Result<Vec<String>, Status> {
    if !node.is_locked() {
        return Err(not_a_member());
    }
    if !force {
        let hint = "if the key is lost: weft cluster leave --force, then weft node rm --force on another manager";
        return Err(locked_with_hint(hint));
    }
    let warnings = leave_as_worker(node).await;
    node.membership().erase().map_err(disk_error)?;
    node.set_locked(None);
    Ok(warnings)
}

/// Removes the cluster's tasks and networks. Returns a warning for each container that was on one.
async fn leave_as_worker(node: &Node) -> Vec<String> {
    let warning = |name| format!("container {name} is disconnected from the cluster's networks");
    node.worker().leave().await.into_iter().map(warning).collect()
}

fn has_other_managers(manager: &Manager) -> bool {
    manager.view().manager_nodes().any(|other| other.id != manager.node())
}

/// Refuses unless this manager was demoted a moment ago, and has lost its vote.
async fn check_demoted(node: &Node, joined: &Joined, manager: &Manager) -> Result<(), Status> {
    let is_demoted = node.worker().session_status().borrow().role == Some(Role::Worker)
        || manager.view().node(manager.node()).is_some_and(|own| own.spec.role == Role::Worker);
    let (what, hint) = if is_demoted {
        let outcome = tokio::time::timeout(DEMOTION_DEADLINE, vote::outcome(node, joined));
        if outcome.await == Ok(Vote::Removed) {
            return Ok(());
        }
        (
            "this node was demoted, but still has its vote",
            "start the managers that weft doctor names, and try again",
        )
    } else if has_other_managers(manager) {
        ("this node is a manager", "weft node demote self first, or weft cluster leave --force")
    } else {
        (
            "this node is the last manager: leaving deletes the cluster and its state",
            "weft cluster leave --force",
        )
    };
    Err(hinted(Code::FailedPrecondition, what, Some(hint)))
}

/// Whom the managers take this host for.
#[derive(PartialEq, Eq)]
enum Caller {
    Node,
    /// Another host is connected as this node.
    Copy,
}

/// Waits until a leader has answered this daemon's request for a session.
async fn judged(node: &Node) -> Caller {
    let mut status = node.worker().session_status();
    let answered =
        status.wait_for(|now| now.role.is_some() || now.copy || now.removed || now.address_taken);
    if answered.await.is_ok_and(|now| now.copy) { Caller::Copy } else { Caller::Node }
}

/// Asks the other managers to remove this one from Raft, until they have, or none is left.
async fn step_down(node: &Node, joined: &Joined, manager: &Manager) {
    let mut client = NodeServiceClient::new(weft_identity::unix_channel(&node.settings().socket()));
    let demote = UpdateNodeRequest {
        node: manager.node().to_string(),
        role: Some(v1::Role::Worker.into()),
        ..UpdateNodeRequest::default()
    };
    while has_other_managers(manager) {
        // A copy would demote its original.
        if judged(node).await == Caller::Copy {
            return;
        }
        if let Err(status) = client.update(demote.clone()).await {
            tracing::warn!(
                error = status.message(),
                "failed to demote this manager before leaving"
            );
        }
        if vote::outcome(node, joined).await == Vote::Removed {
            return;
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Notifies the managers that no cluster data is left on this node, so that they can release its
/// addresses.
async fn notify_leave(joined: &Joined, managers: Vec<SocketAddr>, force: bool) -> Caller {
    let own = joined.member().announced().address;
    for manager in managers.into_iter().filter(|manager| *manager != own) {
        let Ok(address) = manager.to_string().parse::<HostPort>() else { continue };
        let mut client =
            DispatcherServiceClient::new(weft_identity::channel(&joined.identity, &address));
        let told = client.leave(joined.leave_request(force));
        match tokio::time::timeout(NOTIFY_DEADLINE, told).await {
            Ok(Ok(_)) => break,
            Ok(Err(status)) if is_copy(&status) => return Caller::Copy,
            Ok(Err(status)) => {
                tracing::warn!(%manager, error = status.message(), "failed to notify the manager before leaving");
            }
            Err(_) => tracing::warn!(%manager, "timed out notifying the manager before leaving"),
        }
    }
    Caller::Node
}
