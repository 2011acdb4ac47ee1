//! Waiting for the nodes that serve routes.

use std::time::Duration;

use super::Core;

const POLL: Duration = Duration::from_millis(20);

impl Core {
    /// Waits until the edges have applied the present state, at most for `patience`.
    pub(crate) async fn wait_for_edges(&self, patience: Duration) {
        let revision = self.store.view().revision();
        let is_behind = || {
            let (state, applied) = (self.store.view(), self.sessions.all_applied());
            let mut edges = state.nodes().filter(|it| it.is_edge() && it.in_touch());
            edges.any(|node| applied.get(&node.id).is_none_or(|done| *done < revision))
        };
        let caught_up = async {
            while is_behind() {
                tokio::time::sleep(POLL).await;
            }
        };
        // The caller's next request shows whether the missing nodes matter.
        let _ = tokio::time::timeout(patience, caught_up).await;
    }
}
