//! Timing of the probes of silent nodes.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use weft_overlay::kernel::probe::SilentNodes;

/// Interval of the probes. Five of them leave room for a round trip between continents.
const ROUND: Duration = Duration::from_millis(100);

pub(super) struct SilenceMonitor {
    pub(super) nodes: SilentNodes,
    next_round: Instant,
}

impl SilenceMonitor {
    pub(super) fn new() -> Self {
        Self { nodes: SilentNodes::default(), next_round: Instant::now() }
    }

    /// Probes until a node has become unreachable or answers again. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        if self.nodes.is_empty() {
            return std::future::pending().await;
        }
        let before = self.nodes.unreachable();
        while self.nodes.unreachable() == before {
            sleep_until(self.next_round).await;
            self.next_round = Instant::now() + ROUND;
            self.nodes.round();
        }
        for node in self.nodes.unreachable().difference(&before) {
            tracing::warn!(%node, "the tasks of a silent node do not answer; ending their connections");
        }
    }
}
