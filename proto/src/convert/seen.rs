//! Observed state of tasks. The state keeps the last report of a node that is down, because its
//! containers may still run; no count or answer presents that report as current.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::{
    Node, Service, State, Task, TaskState,
    object::{Cause, NodeState, Slot},
    spec::{Availability, RestartCondition},
};

use super::value;
use crate::v1;

/// Returns the node of a task that has not ended, if it is down.
pub fn down_node<'a>(state: &'a State, task: &Task) -> Option<&'a Node> {
    let node = state.node(task.node?)?;
    (node.state == NodeState::Down && !task.status.state.is_final()).then_some(&**node)
}

/// Returns the state of a task as far as it is known. Proxies and older clients take a running task
/// for one that serves, so a task that is not ready is starting again.
pub fn task_state(state: &State, task: &Task) -> TaskState {
    match down_node(state, task) {
        Some(_) => TaskState::Orphaned,
        None if task.status.unready => TaskState::Starting,
        None => task.status.state,
    }
}

/// Returns whether a task is known to serve.
pub fn serves(state: &State, task: &Task) -> bool {
    task.is_ready() && down_node(state, task).is_none()
}

pub(super) fn is_paused(node: &Node) -> bool {
    node.spec.availability == Availability::Pause
}

/// Replaces the last report in the message of a task whose node is down.
pub(super) fn hide_last_report(node: &Node, shown: &mut v1::Task) {
    if shown.desired_state() != v1::DesiredState::Remove {
        shown.set_desired_state(v1::DesiredState::Shutdown);
    }
    shown.status = Some(v1::TaskStatus {
        state: v1::TaskState::Orphaned.into(),
        since: Some(value::timestamp(node.since)),
        message: "the container may still run".to_owned(),
        error: format!("its node {} is down", node.description.hostname),
        ..Default::default()
    });
    shown.ports.clear();
    shown.node_down = true;
}

/// Returns the number of slots that serve. A slot has two tasks while one replaces the other.
pub(super) fn serving_slots(state: &State, service: &Service) -> usize {
    let serving = state.tasks_of(service.id).filter(|task| serves(state, task));
    serving.map(|task| task.slot).collect::<BTreeSet<_>>().len()
}

/// Returns the number of nodes that should run a global service: those with a task, and those on
/// which it has failed for good.
pub(super) fn global_slots(state: &State, service: &Service) -> usize {
    let mut last: BTreeMap<Slot, &Task> = BTreeMap::new();
    for task in state.tasks_of(service.id) {
        let rank = |task: &Task| (task.is_live(), task.meta.created);
        let known = last.entry(task.slot).or_insert(task);
        if rank(task) > rank(known) {
            *known = task;
        }
    }
    let is_wanted = |task: &&Task| {
        let Slot::Node(node) = task.slot else { return false };
        let Some(node) = state.node(node).filter(|node| node.state != NodeState::Down) else {
            return false;
        };
        let stays_lost = task.cause() == Some(Cause::NodeLost)
            && service.spec.restart.condition == RestartCondition::None;
        let has_failed = (stays_lost
            || matches!(task.status.state, TaskState::Failed | TaskState::Rejected))
            && node.spec.availability != Availability::Drain
            && service.spec.placement.constraints.iter().all(|it| it.allows(node));
        task.is_live() || has_failed
    };
    last.into_values().filter(is_wanted).count()
}
