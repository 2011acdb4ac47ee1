//! The tasks of a service by slot.

use std::{collections::BTreeMap, sync::Arc};

use weft_model::{
    Node, Service, State, Task, TaskState,
    object::{NodeState, Slot},
    spec::Availability,
};

use super::filter::{carries_networks, runs_image};

/// Tasks by slot, newest first.
pub(super) type Slots = BTreeMap<Slot, Vec<Arc<Task>>>;

/// Returns all tasks of a service by slot, newest first.
pub(super) fn of(state: &State, service: &Service) -> Slots {
    let mut slots = Slots::new();
    for task in state.tasks_of(service.id) {
        slots.entry(task.slot).or_default().push(Arc::clone(task));
    }
    for tasks in slots.values_mut() {
        tasks.sort_by_key(|task| std::cmp::Reverse((task.meta.created, task.attempt, task.id)));
    }
    slots
}

/// Returns whether the task fills its slot: it should run, has not ended, and its node is not down.
pub(super) fn fills(state: &State, task: &Task) -> bool {
    task.is_live() && !is_away(state, task)
}

/// Returns whether the task is on a node that is down.
pub(super) fn is_away(state: &State, task: &Task) -> bool {
    let node = task.node.and_then(|node| state.node(node));
    node.is_some_and(|node| match node.state {
        NodeState::Down => true,
        NodeState::Unknown | NodeState::Ready | NodeState::Silent => false,
    })
}

/// Returns whether the task was told to stop but has not ended yet, on a node that can still report
/// it.
pub(super) fn is_ending(state: &State, task: &Task) -> bool {
    !task.is_live() && !task.status.state.is_final() && !is_away(state, task)
}

/// Returns whether the task ended without being stopped.
pub(super) fn ended_by_itself(task: &Task) -> bool {
    match task.status.state {
        TaskState::Complete | TaskState::Failed | TaskState::Rejected => true,
        TaskState::New
        | TaskState::Pending
        | TaskState::Assigned
        | TaskState::Accepted
        | TaskState::Preparing
        | TaskState::Starting
        | TaskState::Running
        | TaskState::Shutdown
        | TaskState::Orphaned => false,
    }
}

pub(super) fn runs(task: &Task) -> bool {
    task.status.state == TaskState::Running
}

/// Returns the slots that should have a task.
pub(super) fn wanted_slots(state: &State, service: &Service) -> Vec<Slot> {
    if let Some(replicas) = service.spec.mode.replicas() {
        return (1..=replicas).map(Slot::Replica).collect();
    }
    let eligible = |node: &&Arc<Node>| {
        is_suitable(state, service, node)
            && runs_image(service, node)
            && node.spec.availability == Availability::Active
    };
    state.nodes().filter(eligible).map(|node| Slot::Node(node.id)).collect()
}

/// Returns whether the node is suitable for tasks of the service.
pub(super) fn is_suitable(state: &State, service: &Service, node: &Node) -> bool {
    node.spec.availability != Availability::Drain
        && carries_networks(state, service, node)
        && service.spec.placement.constraints.iter().all(|constraint| constraint.allows(node))
}
