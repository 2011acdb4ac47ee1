//! Detection of copied nodes: only one machine may have sessions as a given node.
//!
//! A copy of a node's state directory includes its certificate. As long as the original machine is
//! connected, the copy is refused. Once it is gone, the other machine may take its place: new
//! hardware, or a restored backup.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use weft_model::NodeId;

use super::{
    SessionEnd, SessionHandler, StateStore,
    start::{Start, are_different},
};

/// Interval between checks of the other machine's session.
const LOOK: Duration = Duration::from_millis(20);

impl<L: StateStore> SessionHandler<L> {
    /// Returns once `start` may have a session as the node. While another machine may still be
    /// connected as the node, it waits for that one's next heartbeat or its timeout.
    pub(crate) async fn admit(&self, node: NodeId, start: &Start) -> Result<(), SessionEnd> {
        let asked = Instant::now();
        // Messages that the other machine sent before it stopped may arrive late.
        let alive = asked + self.timings.heartbeat / 2;
        loop {
            match self.sessions.rival(node, start) {
                Some(heard) if heard > alive => return Err(self.copy_of(node)),
                Some(heard) if heard.elapsed() < self.timings.silent => {}
                None if asked.elapsed() < self.timings.silent && self.may_return(node, start) => {}
                Some(_) | None => return Ok(()),
            }
            sleep(LOOK).await;
        }
    }

    /// Returns whether another machine was connected as the node a moment ago, and may be about to
    /// reconnect, as all nodes do after a change of the leader.
    fn may_return(&self, node: NodeId, start: &Start) -> bool {
        let state = self.state_store.view();
        let node = state.node(node).filter(|node| node.in_touch());
        let known = node.map(|node| &node.description.machine);
        known.is_some_and(|known| are_different(known, &start.machine) == Some(true))
    }

    fn copy_of(&self, node: NodeId) -> SessionEnd {
        let state = self.state_store.view();
        let hostname = state.node(node).map(|node| node.description.hostname.clone());
        SessionEnd::Copy { hostname: hostname.unwrap_or_else(|| node.short()) }
    }
}
