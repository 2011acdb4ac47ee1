//! Cleans up a node that was removed from its cluster, and confirms it to the managers.
//!
//! The managers reserve the node's addresses until then. The node keeps its membership until
//! `cluster leave`, so that the user can see what happened.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use weft_identity::HostPort;
use weft_proto::{
    convert::status::is_not_member, v1::dispatcher_service_client::DispatcherServiceClient,
};

use super::node::{Joined, Node};

/// Interval between attempts to confirm.
const RETRY: Duration = Duration::from_secs(2);
/// Timeout for a manager's response.
const DEADLINE: Duration = Duration::from_secs(5);

/// Waits until the managers report that the node was removed, while it is a member.
pub async fn run(node: Weak<Node>, joined: Arc<Joined>) {
    let Some(mut session_status) = node.upgrade().map(|node| node.worker().session_status()) else {
        return;
    };
    loop {
        if session_status.wait_for(|session_status| session_status.removed).await.is_err() {
            return;
        }
        let Some(node) = node.upgrade() else { return };
        tracing::error!("this node was removed from its cluster; stopping its tasks");
        while !node.worker().clear().await || !confirm_removal(&node, &joined).await {
            tokio::time::sleep(RETRY).await;
        }
        drop(node);
        // Changes only if a manager accepts the node again.
        if session_status.wait_for(|session_status| !session_status.removed).await.is_err() {
            return;
        }
    }
}

/// Confirms that no cluster data is left. Returns true if a manager received it or has nothing
/// reserved.
async fn confirm_removal(node: &Node, joined: &Joined) -> bool {
    for manager in node.known_managers() {
        let Ok(address) = manager.to_string().parse::<HostPort>() else { continue };
        let mut client =
            DispatcherServiceClient::new(weft_identity::channel(&joined.identity, &address));
        let told = client.leave(joined.leave_request(false));
        match tokio::time::timeout(DEADLINE, told).await {
            Ok(Ok(_)) => return true,
            Ok(Err(status)) if is_not_member(&status) => return true,
            Ok(Err(status)) => {
                tracing::warn!(%manager, error = status.message(), "failed to confirm the removal of this node");
            }
            Err(_) => tracing::warn!(%manager, "timed out confirming the removal of this node"),
        }
    }
    false
}
