//! Sessions within a leadership term. They end with it, because the next leader must know which
//! nodes are connected.

use std::sync::Arc;

use tokio::sync::mpsc;
use weft_model::NodeId;

use super::Core;
use crate::{
    admit::Store,
    dispatcher::{FromWorker, SessionEnd, SessionHandler, ToWorker},
    store::Leadership,
};

impl Core {
    pub(crate) fn handler(&self) -> SessionHandler<Store> {
        let clock = Arc::clone(&self.clock);
        SessionHandler::new(self.store.clone(), self.sessions.clone(), clock, self.timings)
    }

    /// Runs the session of `node` until it ends or this manager loses leadership.
    pub(crate) async fn session(
        &self,
        node: NodeId,
        inbound: mpsc::Receiver<FromWorker>,
        outbound: mpsc::Sender<ToWorker>,
    ) -> SessionEnd {
        let handler = self.handler();
        let mut leadership = self.store.leadership();
        let term = leadership.borrow().term;
        let over = |now: &Leadership| !now.is_leader() || now.term != term;
        // A busy leader's majority can be late for a moment. If that ended all sessions, their return
        // would keep it late.
        let lost = async {
            while leadership.wait_for(over).await.is_ok_and(|now| now.term == term) {
                let decided = leadership.wait_for(|now| now.is_leader() || now.term != term);
                if tokio::time::timeout(self.timings.heartbeat, decided).await.is_err() {
                    break;
                }
            }
        };
        tokio::select! {
            end = handler.serve(node, inbound, outbound) => end,
            () = lost => SessionEnd::LeadershipLost,
            () = self.closing.cancelled() => SessionEnd::Stopped,
        }
    }
}
