//! Runs each slot of a job until a task of the current spec has succeeded.

use std::collections::BTreeSet;

use weft_model::{Desired, Service, Task, object::Slot, spec::Mode};

use crate::ids::IdSource;
use crate::{
    draft::Draft,
    fill::fill,
    slots::{self, fills, is_ending},
};

/// Starts tasks in the unfinished slots, as many at once as the job allows.
pub(crate) fn run(
    draft: &mut Draft,
    service: &Service,
    wanted: &BTreeSet<Slot>,
    ids: &mut dyn IdSource,
) {
    stop_superseded(draft, service);
    if service.is_between_runs() {
        return;
    }
    let mut slots = slots::of(draft.state(), service);
    let state = draft.state().clone();
    let is_active = |task: &Task| fills(&state, task) || is_ending(&state, task);
    let active = slots.values().filter(|tasks| tasks.iter().any(|task| is_active(task))).count();
    let mut room = match service.spec.mode {
        Mode::ReplicatedJob { max_concurrent: most @ 1.., .. } => {
            (most as usize).saturating_sub(active)
        }
        _ => usize::MAX,
    };
    for &slot in wanted {
        let tasks = slots.remove(&slot).unwrap_or_default();
        let is_done = tasks.iter().any(|task| service.is_completed_by(task));
        let may_run = room > 0 || tasks.iter().any(|task| is_active(task));
        if !is_done && may_run && fill(draft, service, slot, &tasks, false, ids) {
            room = room.saturating_sub(1);
        }
    }
}

/// Stops the tasks of earlier runs and of finished slots.
fn stop_superseded(draft: &mut Draft, service: &Service) {
    for tasks in slots::of(draft.state(), service).into_values() {
        let is_done = tasks.iter().any(|task| service.is_completed_by(task));
        for task in tasks.iter().filter(|task| task.desired == Desired::Running) {
            if is_done || task.spec_version != service.spec_version {
                slots::stop(draft, task);
            }
        }
    }
}
