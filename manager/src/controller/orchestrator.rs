//! Creates and stops tasks until each service has the tasks that it should have.

use weft_model::{Command, Desired, Service, State, Task, object::Slot};

use super::{
    draft::Draft,
    fill::fill,
    jobs,
    slots::{self, is_suitable, wanted_slots},
};
use crate::ids::IdSource;

/// Reconciles the tasks of every service.
pub(super) fn run(draft: &mut Draft, ids: &mut dyn IdSource) {
    for service in draft.services() {
        leave_unsuitable_nodes(draft, &service);
        if service.spec.mode.is_job() {
            jobs::run(draft, &service, ids);
        } else {
            // Filling one slot does not change the others.
            let mut tasks = slots::of(draft.state(), &service);
            let has_served = tasks.values().flatten().any(|task| task.ran_since.is_some());
            let takes_over = has_served && draft.state().hands_over(&service);
            for slot in wanted_slots(draft.state(), &service) {
                let tasks = tasks.remove(&slot).unwrap_or_default();
                fill(draft, &service, slot, &tasks, takes_over, ids);
            }
        }
        stop_unwanted(draft, &service);
    }
}

/// Returns whether the slot is no longer needed.
pub(super) fn is_unwanted(state: &State, service: &Service, slot: Slot) -> bool {
    match (service.spec.mode.replicas(), slot) {
        (Some(replicas), Slot::Replica(number)) => number > replicas,
        (Some(_), Slot::Node(_)) | (None, Slot::Replica(_)) => true,
        (None, Slot::Node(node)) => state.node(node).is_none(),
    }
}

/// Returns whether the task is on a node that is not suitable for it.
pub(super) fn is_misplaced(state: &State, service: &Service, task: &Task) -> bool {
    let node = task.node.and_then(|node| state.node(node));
    node.is_some_and(|node| !is_suitable(state, service, node))
}

/// Stops tasks on nodes that were drained or no longer satisfy the constraints.
fn leave_unsuitable_nodes(draft: &mut Draft, service: &Service) {
    let unsuitable: Vec<_> = draft
        .state()
        .tasks_of(service.id)
        .filter(|task| task.is_live())
        .filter(|task| is_misplaced(draft.state(), service, task))
        .map(|task| task.id)
        .collect();
    for task in unsuitable {
        draft.decide(Command::Stop { task, desired: Desired::Shutdown });
    }
}

/// Stops the tasks of slots that are no longer needed.
fn stop_unwanted(draft: &mut Draft, service: &Service) {
    let unwanted = |slot: Slot| is_unwanted(draft.state(), service, slot);
    let tasks: Vec<_> = draft
        .state()
        .tasks_of(service.id)
        .filter(|task| unwanted(task.slot) && task.desired != Desired::Remove)
        .map(|task| task.id)
        .collect();
    for task in tasks {
        draft.decide(Command::Stop { task, desired: Desired::Remove });
    }
}
