//! Runs each slot of a job until a task of the current spec has succeeded.

use std::{collections::BTreeSet, time::Duration};

use weft_model::{
    Command, Desired, Service, Task,
    object::Slot,
    spec::{AfterExit, Mode},
};

use crate::ids::IdSource;
use crate::{
    draft::Draft,
    fill::fill,
    hold,
    slots::{self, fills, has_started, is_ending},
};

/// Time that the client of a one-off command has to learn why it does not run.
const ABANDONED: Duration = Duration::from_secs(30);

/// Starts tasks in the unfinished slots, as many at once as the job allows.
pub(crate) fn run(
    draft: &mut Draft,
    service: &Service,
    wanted: &BTreeSet<Slot>,
    ids: &mut dyn IdSource,
) {
    stop_superseded(draft, service);
    // A command that a drain has ended must not run a second time.
    let is_spent = service.spec.container.detached.is_some()
        && draft.state().tasks_of(service.id).any(|task| task.node.is_some());
    if service.is_between_runs() || is_spent {
        return;
    }
    let mut slots = slots::of(draft.state(), service);
    let state = draft.state().clone();
    if hold::is_given_up(&state, service) {
        let waiting = state.tasks_of(service.id).filter(|task| task.desired == Desired::Running);
        waiting.filter(|task| !has_started(task)).for_each(|task| slots::stop(draft, task));
        return;
    }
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
            // A migration must not be cut short by the next deployment, unless that is forced.
            let may_finish = || {
                has_started(task)
                    && task.force_update == service.spec.force_update
                    && hold::is_awaited(draft.state(), service)
            };
            if is_done || (task.spec_version != service.spec_version && !may_finish()) {
                slots::stop(draft, task);
            }
        }
    }
}

/// Removes the job of a one-off command whose client has not done so.
pub(crate) fn remove_abandoned(draft: &mut Draft, job: &Service) {
    let tasks = || draft.state().tasks_of(job.id);
    let is_kept = job.spec.container.detached == Some(AfterExit::Keep)
        && tasks().any(|task| task.node.is_some());
    if job.spec.container.one_off.is_none()
        || is_kept
        || tasks().any(|it| it.node.is_some() && it.is_live())
    {
        return;
    }
    match tasks().map(|task| task.status.since).max().unwrap_or(job.meta.updated) + ABANDONED {
        at if at > draft.now() => draft.wake(at),
        _ => draft.decide(Command::RemoveService { id: job.id }),
    }
}
