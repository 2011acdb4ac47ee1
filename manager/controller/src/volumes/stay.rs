//! Exceptions that keep a service running on the node of its data until that has moved.

use weft_model::{NodeId, Service, State, Task, object::VolumeStage};

use super::uses;

/// Placement rules that a task may ignore on the node that has its bound volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waiver {
    Nothing,
    /// The task leaves a drained node by the move of its volumes.
    Drain,
    /// Availability and constraints: a move has stopped the task's predecessor, and then failed.
    Placement,
}

pub(crate) fn waiver(state: &State, service: &Service, task: &Task, node: NodeId) -> Waiver {
    let mut here = uses(state, service, &task.container, task.slot);
    here.retain(|usage| {
        let binding = state.binding(&usage.name);
        binding.is_some_and(|it| it.node == node && it.mark.stage != VolumeStage::Reserved)
    });
    let failed = here.iter().flat_map(|usage| state.failed_moves(&usage.name));
    let failed_at = failed.filter(|it| it.stopped.is_some()).map(|it| it.meta.updated).max();
    let mut slot = state.tasks_of(service.id).filter(|other| other.slot == task.slot);
    match failed_at {
        Some(at) if slot.all(|it| it.ran_since <= Some(at) && !it.is_ready()) => Waiver::Placement,
        _ if here.is_empty() => Waiver::Nothing,
        _ => Waiver::Drain,
    }
}
