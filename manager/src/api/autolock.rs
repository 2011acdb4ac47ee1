//! Changes of the unlock key, after which each manager must write its files again.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tonic::{Code, Status};
use weft_model::State;
use weft_proto::convert::status::hinted;

use crate::manager::Manager;

/// Longest wait for the other managers to store a change, and the interval of the checks.
const STORED_WITHIN: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(20);

/// Refuses a change while this manager has no room to encrypt its files again.
pub(super) fn check_room(manager: &Manager) -> Result<(), Status> {
    let status = manager.store().status();
    if !status.short_of_room.contains(&status.number) {
        return Ok(());
    }
    let message = "the leader's disk is nearly full, and a change of the key rewrites its files";
    Err(hinted(Code::ResourceExhausted, message, Some("weft top names the node; free space there")))
}

/// Waits briefly for all managers to store the setting of `state`, and warns of those that have not.
pub(super) async fn await_managers(manager: &Manager, state: &State) {
    let deadline = Instant::now() + STORED_WITHIN;
    while !behind(manager, state).is_empty() && Instant::now() < deadline {
        sleep(POLL).await;
    }
    warn_of_managers(manager, state);
}

pub(super) fn warn_of_managers(manager: &Manager, state: &State) {
    manager.warn(behind(manager, state).into_iter().map(|name| {
        format!(
            "manager {name} may not have this setting of autolock yet; until it has caught up, its \
             disk opens with the former key, or without one"
        )
    }));
}

/// Returns the managers that are not known to have stored the cluster's settings.
fn behind(manager: &Manager, state: &State) -> Vec<String> {
    let status = manager.store().status();
    let version = state.cluster().map(|cluster| cluster.meta.version);
    let is_behind = |number: &u64| {
        let follower = status.followers.get(number);
        follower.is_some_and(|it| it.matched < version || status.short_of_room.contains(number))
    };
    let nodes = state.manager_nodes().filter(|node| is_behind(&node.number));
    nodes.map(|node| node.description.hostname.clone()).collect()
}
