//! Facts about one task that depend on no decision of the controllers.

use std::sync::Arc;

use weft_model::{Node, Service, State, Task, object::NodeState};

pub(crate) fn node_of<'a>(state: &'a State, task: &Task) -> Option<&'a Arc<Node>> {
    state.node(task.node?)
}

/// Returns whether the task is on a node that is down.
pub(crate) fn is_away(state: &State, task: &Task) -> bool {
    node_of(state, task).is_some_and(|node| node.state == NodeState::Down)
}

/// Returns whether the task's node hears what the managers decide.
pub(crate) fn is_in_touch(state: &State, task: &Task) -> bool {
    node_of(state, task).is_some_and(|node| node.in_touch())
}

pub(crate) fn is_current(service: &Service, task: &Task) -> bool {
    task.spec_version == service.spec_version
}
