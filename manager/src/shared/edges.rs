//! Calls to the nodes that serve routes.

use std::time::Duration;

use weft_model::{Node, State, Task, object::Holder};
use weft_proto::v1::{self, agent_service_client::AgentServiceClient};

use super::{Core, agents::Answers};

const POLL: Duration = Duration::from_millis(20);

/// Finds a task by the ID under which the edges know it.
pub(crate) fn task_of<'a>(state: &'a State, attachment: &str) -> Option<&'a Task> {
    let Holder::Task(id) = state.attachment(attachment.parse().ok()?)?.holder else { return None };
    Some(state.task(id)?)
}

impl Core {
    pub(crate) async fn edge_stats(&self) -> Answers<v1::EdgeStatsResponse> {
        let call = |_: &Node, channel| async {
            AgentServiceClient::new(channel).edge_stats(v1::EdgeStatsRequest {}).await
        };
        self.ask_nodes(Duration::from_secs(2), Node::is_edge, call).await
    }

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
