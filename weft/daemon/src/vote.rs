//! Finds out whether the cluster still needs the Raft store of this manager.
//!
//! The store itself cannot tell: the leader may stop sending to it before it has the entry that
//! removes it, and a stalled leader is just as silent.

use std::time::Duration;

use futures::{StreamExt as _, stream::FuturesUnordered};
use weft_proto::{
    convert::status::is_not_member,
    v1::{GetNodeRequest, Role, dispatcher_service_client::DispatcherServiceClient},
};

use crate::node::{Joined, Node};

/// Timeout for a manager's response.
const DEADLINE: Duration = Duration::from_secs(3);
/// Minimum and maximum delay between two questions.
const BACK_OFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vote {
    /// No majority needs the store.
    Removed,
    /// The node is a manager in the leader's state, and a member of Raft.
    Kept,
}

/// Waits for the outcome of this node's demotion, however long there is no leader.
pub async fn outcome(node: &Node, joined: &Joined) -> Vote {
    let mut backoff = weft_model::Backoff::new(BACK_OFF.0, BACK_OFF.1);
    loop {
        // An excluded store refuses every message, so it is part of no majority.
        if node.manager().is_none_or(|manager| manager.store().status().condemned.is_some()) {
            return Vote::Removed;
        }
        if let Ok(Some(vote)) = tokio::time::timeout(DEADLINE, ask_leader(node, joined)).await {
            return vote;
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Asks through all managers. A leader answers only after a majority has confirmed it.
async fn ask_leader(node: &Node, joined: &Joined) -> Option<Vote> {
    let ask = |manager: std::net::SocketAddr| {
        let channel = weft_identity::channel(&joined.identity, &manager.into());
        let request = GetNodeRequest { node: joined.member().node.to_string() };
        async move { DispatcherServiceClient::new(channel).get_node(request).await }
    };
    let mut answers: FuturesUnordered<_> = node.known_managers().into_iter().map(ask).collect();
    let answer = loop {
        match answers.next().await? {
            Ok(answer) => break answer.into_inner(),
            Err(status) if is_not_member(&status) => return Some(Vote::Removed),
            Err(_) => {}
        }
    };
    match answer.in_raft? {
        true => (answer.node?.spec?.role() == Role::Manager).then_some(Vote::Kept),
        false => Some(Vote::Removed),
    }
}
