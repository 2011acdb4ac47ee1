//! Decides whether a new spec is held back: by a pause, or by a job that it waits for. The tasks of
//! the former spec then stay, and are repaired with that spec.

use std::collections::BTreeSet;

use weft_model::{
    Desired, Service, State, Task, TaskState,
    object::{Cause, Slot, StackRelease, UpdateState, UpdateStatus},
    spec::{RestartCondition, UpdateConfig},
    stack::{self, Condition},
};

use crate::restart;

/// Number of failures in a row after which a job is no longer waited for.
const ATTEMPTS: u32 = 3;

/// Returns whether a service is meant to end once for each spec.
pub fn is_step(service: &Service) -> bool {
    let spec = &service.spec;
    service.runs.is_none()
        && (spec.mode.is_job() || spec.restart.condition != RestartCondition::Any)
}

/// Returns the services whose completion a service depends on.
pub fn steps_of<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = &'a Service> {
    let names = stack::dependencies(&service.spec.labels).filter(|it| it.1 == Condition::Completed);
    let all =
        names.filter_map(|(name, _)| state.service_named(name).filter(|it| it.spec.name == name));
    all.map(|step| &**step).filter(|step| step.id != service.id && is_step(step))
}

/// Returns whether other services depend on the completion of this one.
pub fn is_awaited(state: &State, step: &Service) -> bool {
    state.services().any(|other| steps_of(state, other).any(|it| it.id == step.id))
}

fn current<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = &'a Task> {
    let tasks = state.tasks_of(service.id).map(|task| &**task);
    tasks.filter(|it| it.spec_version == service.spec_version && it.desired != Desired::Remove)
}

fn completed(state: &State, step: &Service) -> BTreeSet<Slot> {
    current(state, step)
        .filter(|it| it.status.state == TaskState::Complete)
        .map(|it| it.slot)
        .collect()
}

fn is_complete(state: &State, step: &Service) -> bool {
    let done = completed(state, step);
    match step.spec.mode.replicas() {
        Some(replicas) => done.len() >= replicas as usize,
        None if done.is_empty() => state.tasks_of(step.id).next().is_none(),
        None => current(state, step).all(|task| done.contains(&task.slot)),
    }
}

/// Returns the task with which the current run of a step has failed.
pub fn failure<'a>(state: &'a State, step: &'a Service) -> Option<&'a Task> {
    let done = completed(state, step);
    let ended =
        current(state, step).filter(|it| it.status.state.is_final() && !done.contains(&it.slot));
    let is_last = |task: &&Task| {
        let slot =
            Vec::from_iter(state.tasks_of(step.id).filter(|it| it.slot == task.slot).cloned());
        restart::after(step, task, &slot, state.now()).is_none_or(|next| next.attempt >= ATTEMPTS)
    };
    ended.filter(is_last).min_by_key(|task| task.status.since)
}

/// Returns whether a service makes the same tasks as in a release, apart from rotations.
pub fn has_same(state: &State, release: &StackRelease, present: &Service) -> bool {
    let released = release.services.iter().find(|spec| spec.name == present.spec.name);
    released.is_some_and(|spec| spec.makes_same_tasks(state.as_released(&present.spec)))
}

/// Returns whether a step has failed, while a service has the spec of a release with an earlier one.
pub(crate) fn is_of_later_release(state: &State, step: &Service, service: &Service) -> bool {
    let releases = state.stack_releases(stack::name(&service.spec.labels).unwrap_or_default());
    let is_earlier = |release: &StackRelease| {
        !release.failed && has_same(state, release, service) && !has_same(state, release, step)
    };
    releases.iter().any(is_earlier) && failure(state, step).is_some()
}

/// Returns whether the release of a step was taken back. A further attempt would change the data of the
/// release that serves.
pub(crate) fn is_given_up(state: &State, step: &Service) -> bool {
    if !is_step(step) || failure(state, step).is_none() {
        return false;
    }
    let dependents = Vec::from_iter(
        state.services().filter(|other| steps_of(state, other).any(|own| own.id == step.id)),
    );
    dependents.iter().any(|service| is_of_later_release(state, step, service))
        && dependents.iter().all(|service| awaited(state, service).is_none())
}

/// Returns the step that an update waits for, or has failed by.
pub(crate) fn awaited<'a>(state: &'a State, service: &'a Service) -> Option<&'a Service> {
    let states = [UpdateState::Updating, UpdateState::Paused];
    let update = service.update.as_ref().filter(|it| states.contains(&it.state))?;
    let old = &state.as_released(service.previous.as_ref()?).container;
    let new = &state.as_released(&service.spec).container;
    // After a failed release, the program that serves can still be restarted and configured.
    let release = stack::name(&service.spec.labels).and_then(|it| state.stack_releases(it).last());
    let is_released = || {
        old != new
            && release.is_some_and(|it| it.services.iter().any(|spec| spec.container == *new))
    };
    let is_past = |step| {
        (&old.image, &old.image_pin) == (&new.image, &new.image_pin)
            && failure(state, step).is_some_and(|task| task.status.since < update.started)
            && !is_released()
    };
    let open = steps_of(state, service).filter(|it| !is_complete(state, it) && !is_past(it));
    let step = open.min_by_key(|step| failure(state, step).is_none())?;
    current(state, service).all(|task| task.node.is_none()).then_some(step)
}

/// Returns the step that a scheduled job waits for, because the last release has changed the job.
pub(crate) fn awaited_by_schedule<'a>(state: &'a State, job: &'a Service) -> Option<&'a Service> {
    job.runs?;
    let (last, earlier) = state.stack_releases(stack::name(&job.spec.labels)?).split_last()?;
    let serving = earlier.iter().rfind(|release| !release.failed)?;
    if !has_same(state, last, job) || has_same(state, serving, job) {
        return None;
    }
    let open = steps_of(state, job)
        .filter(|step| has_same(state, last, step) && !is_complete(state, step));
    open.min_by_key(|step| failure(state, step).is_none())
}

/// Returns the update or rollback that may replace tasks now.
pub(crate) fn open_update<'a>(state: &State, service: &'a Service) -> Option<&'a UpdateStatus> {
    service.update_in_progress().filter(|_| awaited(state, service).is_none())
}

/// Returns whether some slots are kept from the service's spec.
pub fn is_held(state: &State, service: &Service) -> bool {
    service.is_paused() || awaited(state, service).is_some() || canaries(service).is_some()
}

/// Returns whether a slot is kept from the service's spec.
pub(crate) fn holds(state: &State, service: &Service, slot: Slot) -> bool {
    let is_beyond = |most| {
        let begun = BTreeSet::from_iter(current(state, service).map(|task| task.slot));
        begun.len() >= most && !begun.contains(&slot)
    };
    service.is_paused()
        || awaited(state, service).is_some()
        || canaries(service).is_some_and(is_beyond)
        || recovers(state, service, slot)
}

/// Returns whether a member of a database has failed, or lost its node, while it waited for its turn, and
/// does not serve again yet. It returns with the spec that it had, because the new one may not work.
fn recovers(state: &State, service: &Service, slot: Slot) -> bool {
    let Some(update) = service.release_on_trial().filter(|_| service.has_members()) else {
        return false;
    };
    let own = || state.tasks_of(service.id).filter(|task| task.slot == slot);
    let was_interrupted = |task: &Task| {
        let since = match task.cause() {
            Some(Cause::Stopped) => None,
            Some(_) => Some(task.status.since),
            None => task
                .node
                .and_then(|id| state.node(id))
                .filter(|_| task.unconfirmed)
                .map(|node| node.since),
        };
        since >= Some(update.started)
            && restart::run_time(task, state.now()) >= Some(UpdateConfig::MONITOR)
    };
    own().all(|task| !task.is_ready() && task.spec_version != service.spec_version)
        && own().any(|task| was_interrupted(task))
}

fn canaries(service: &Service) -> Option<usize> {
    Some(service.update_in_progress()?.pause_after as usize).filter(|slots| *slots > 0)
}
