//! The state of a node whose daemon was stopped on purpose.

use weft_model::{Command, Node, NodeId, State, object::NodeDescription};

/// Reason for the state of such a node.
pub(crate) const STOPPED: &str = "its daemon is stopped";

/// Returns the command that sets whether the tasks of a silent node keep their traffic.
pub(crate) fn mark(node: &Node, stopped: bool) -> Command {
    let description = NodeDescription { stopped, ..node.description.clone() };
    Command::DescribeNode { id: node.id, description, raft_incarnation: None }
}

/// Returns whether anything on the node may get traffic.
pub(crate) fn has_members(state: &State, node: NodeId) -> bool {
    state.tasks_on(node).any(|task| task.is_ready())
        || state.externals().any(|external| external.node == node && external.ready)
}
