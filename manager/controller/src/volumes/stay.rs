//! Exceptions that keep a service running on the node of its data until that has moved.

use weft_model::{NodeId, Service, State, Task, object::VolumeStage};

use super::{Home, home, last_started, uses};

/// Placement rules that a task may ignore on the node that has its bound volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waiver {
    Nothing,
    /// The task leaves a drained node by the move of its volumes.
    Drain,
    /// Availability and constraints: the task's predecessor has ended there, and nothing serves
    /// in its place.
    Placement,
}

pub(crate) fn waiver(state: &State, service: &Service, task: &Task, node: NodeId) -> Waiver {
    let mut here = uses(state, service, &task.container, task.slot);
    here.retain(|usage| {
        let binding = state.binding_on(&usage.name, node);
        binding.is_some_and(|it| it.mark.stage != VolumeStage::Reserved)
    });
    let failed = here.iter().flat_map(|usage| state.failed_moves(&usage.name, node));
    let failed_at = failed.filter(|it| it.stopped.is_some()).map(|it| it.meta.updated).max();
    let slot = || state.tasks_of(service.id).filter(|other| other.slot == task.slot);
    let is_restart = || {
        matches!(home(state, service, task.slot), Home::Node { node: own, .. } if own == node)
            && !slot().any(|it| it.is_ready())
            && last_started(state, service, task.slot).is_some_and(|last| {
                last.node == Some(node) && last.container.mounts == task.container.mounts
            })
    };
    match failed_at {
        Some(at) if slot().all(|it| it.ran_since <= Some(at) && !it.is_ready()) => {
            Waiver::Placement
        }
        _ if is_restart() => Waiver::Placement,
        _ if here.is_empty() => Waiver::Nothing,
        _ => Waiver::Drain,
    }
}
