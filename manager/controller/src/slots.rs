//! The tasks of a service by slot, and how each stands to its service and its node.

use std::{collections::BTreeMap, sync::Arc};

use weft_model::{
    Command, Desired, Node, Service, State, Task, TaskState,
    object::{Cause, NodeState, Slot},
    spec::Availability,
};

pub(crate) use crate::standing::{is_away, is_current, is_in_touch, node_of};
use crate::{
    affinity,
    draft::Draft,
    filter::carries_networks,
    first_batch, hold,
    volumes::{Waiver, waiver},
};

/// Tasks by slot, newest first.
pub(crate) type Slots = BTreeMap<Slot, Vec<Arc<Task>>>;

/// Returns all tasks of a service by slot, newest first.
pub(crate) fn of(state: &State, service: &Service) -> Slots {
    let mut slots = Slots::new();
    for task in state.tasks_of(service.id) {
        slots.entry(task.slot).or_default().push(Arc::clone(task));
    }
    for tasks in slots.values_mut() {
        tasks.sort_by_key(|task| std::cmp::Reverse((task.meta.created, task.attempt, task.id)));
    }
    slots
}

/// Stops a task. One that never had a node is not worth a place in the history.
pub(crate) fn stop(draft: &mut Draft, task: &Task) {
    let desired = if task.node.is_some() { Desired::Shutdown } else { Desired::Remove };
    draft.decide(Command::Stop { task: task.id, desired });
}

/// Returns whether the task fills its slot: it should run, has not ended, and its node is not down.
pub(crate) fn fills(state: &State, task: &Task) -> bool {
    task.is_live() && !is_away(state, task)
}

/// Returns whether the task was told to stop but has not ended yet, on a node that can still report
/// it.
pub(crate) fn is_ending(state: &State, task: &Task) -> bool {
    !task.is_live() && !task.status.state.is_final() && !is_away(state, task)
}

/// Returns whether the task is known to do its work.
pub(crate) fn serves(state: &State, task: &Task) -> bool {
    task.is_ready() && is_in_touch(state, task)
}

/// Returns whether the command of a task that has not ended was started.
pub(crate) fn has_started(task: &Task) -> bool {
    task.status.state >= TaskState::Starting
}

/// Returns whether the task ended by a fault of its own.
pub(crate) fn has_failed(task: &Task) -> bool {
    matches!(task.cause(), Some(Cause::Failed | Cause::Unhealthy))
}

/// Returns whether the managers have stopped the task after it had begun to serve.
pub(crate) fn was_retired(task: &Task) -> bool {
    task.ran_since.is_some()
        && task.desired == Desired::Shutdown
        && task.cause().is_none_or(|cause| cause == Cause::Stopped)
}

/// Returns whether an operator has excluded the task's node. Constraints that came after the task
/// do not count: they take effect by an update, which may fail.
pub(crate) fn must_move(state: &State, service: &Service, task: &Task) -> bool {
    node_of(state, task).is_some_and(|node| {
        let is_unfit = is_current(service, task) && !matches_spec(state, service, node);
        (is_unfit || node.spec.availability == Availability::Drain)
            && match waiver(state, service, task, node.id) {
                Waiver::Nothing => true,
                Waiver::Drain => is_unfit,
                Waiver::Placement => false,
            }
    })
}

/// Returns whether the task needs no successor. An update that is held back asks for none.
pub(crate) fn may_stay(state: &State, service: &Service, task: &Task) -> bool {
    let is_wanted = is_current(service, task) && !service.rebalance.contains_key(&task.id);
    let is_held = || {
        hold::holds(state, service, task.slot)
            || first_batch::is_starting_stand_in(state, service, task)
    };
    (is_wanted || is_held()) && !must_move(state, service, task)
}

pub(crate) fn is_suitable(state: &State, service: &Service, node: &Node) -> bool {
    node.spec.availability != Availability::Drain && matches_spec(state, service, node)
}

/// Returns whether the node has what the spec asks for, whatever its availability. Affinity counts
/// only for a global service, whose nodes it selects; other tasks stay where they were placed.
pub(crate) fn matches_spec(state: &State, service: &Service, node: &Node) -> bool {
    carries_networks(state, service, node)
        && crate::constraints::allows(service, node)
        && (service.spec.mode.replicas().is_some()
            || affinity::own_conflict(state, service, Slot::Node(node.id), node.id).is_none())
}

/// Returns whether a suitable node is neither connected nor given up, so that it is too early to
/// say that a task has no place.
pub(crate) fn awaits_node(state: &State, service: &Service) -> bool {
    state.nodes().any(|node| {
        matches!(node.state, NodeState::Unknown | NodeState::Silent)
            && is_suitable(state, service, node)
    })
}

/// Returns the task that is most worth keeping. The oldest of equals wins, so that a node that
/// returns keeps its tasks.
pub(crate) fn best<'a>(state: &State, tasks: &[&'a Arc<Task>]) -> Option<&'a Arc<Task>> {
    tasks.iter().copied().max_by_key(|task| {
        let oldest = std::cmp::Reverse((task.meta.created, task.id));
        (serves(state, task), has_started(task), oldest)
    })
}
