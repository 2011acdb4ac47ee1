//! Keeps a release from the other slots while its first batch is on trial. A slot that needs a task
//! meanwhile gets a stand-in with the former spec, which the update replaces in its turn.

use std::{collections::BTreeSet, time::Duration};

use weft_model::{
    Desired, Service, State, Task, Time,
    object::{Cause, Slot, UpdateState},
    spec::UpdateConfig,
};

use crate::{
    clearance::Clearances,
    restart::run_time,
    standing::{is_away, is_current, is_in_touch, node_of},
};

/// Returns whether the next task of a slot is a stand-in. `last` is the task that it follows.
pub(crate) fn spares(state: &State, service: &Service, slot: Slot, last: Option<&Task>) -> bool {
    let Some(started) = trial_start(service) else { return false };
    let is_needed = match last {
        Some(last) => interruption(state, last) >= Some(started),
        // The slots that an update adds are filled before any of its tasks has a node.
        None => released(state, service).any(|task| task.node.is_some()),
    };
    is_needed && released(state, service).all(|task| task.slot != slot) && is_open(state, service)
}

/// Returns whether a task is a stand-in that has yet to serve.
pub(crate) fn is_starting_stand_in(state: &State, service: &Service, task: &Task) -> bool {
    trial_start(service).is_some_and(|started| task.meta.created >= started)
        && !is_current(service, task)
        && task.ran_since.is_none()
        && !task.status.unready
        && is_open(state, service)
}

/// Returns the start of an update that watches its first batch.
fn trial_start(service: &Service) -> Option<Time> {
    let update = service.release_on_trial().filter(|it| it.state == UpdateState::Updating)?;
    let config = service.update_config();
    let is_watched = config.parallelism > 0 && !config.first_watch().is_zero();
    (is_watched && !service.spec.mode.is_job()).then_some(update.started)
}

/// Returns whether the first batch is full, and has not proved itself.
fn is_open(state: &State, service: &Service) -> bool {
    let config = service.update_config();
    let batch = config.parallelism as usize;
    let begun = BTreeSet::from_iter(released(state, service).map(|task| task.slot)).len();
    let has_lasted =
        |task: &Task| seen_running(state, task, state.now()) >= Some(config.first_watch());
    // The verdict on the answers is not stored, but no second batch begins without it.
    let awaits_verdict = Clearances::is_needed(service) && begun == batch;
    begun >= batch && (awaits_verdict || !released(state, service).any(has_lasted))
}

/// Returns the run time that counts as proof: a silent node does not report that a task has ended.
pub(crate) fn seen_running(state: &State, task: &Task, now: Time) -> Option<Duration> {
    let unseen = seen_since(state, task)?.since(task.ran_since?);
    run_time(task, now)?
        .checked_sub(unseen)
        .filter(|_| is_in_touch(state, task) && !task.status.unready)
}

/// Returns the time since which a task has run without a change in the state of its node.
pub(crate) fn seen_since(state: &State, task: &Task) -> Option<Time> {
    Some(task.ran_since?.max(node_of(state, task)?.since))
}

fn released<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = &'a Task> {
    let tasks = state.tasks_of(service.id).map(|task| &**task);
    tasks.filter(|task| is_current(service, task) && task.desired != Desired::Remove)
}

/// Returns when a task crashed or lost its node. One that ends at its start has nothing to protect,
/// and the release may be its repair.
fn interruption(state: &State, task: &Task) -> Option<Time> {
    match task.cause() {
        None => node_of(state, task).filter(|_| is_away(state, task)).map(|node| node.since),
        Some(Cause::Stopped) => None,
        Some(Cause::NodeLost) => Some(task.status.since),
        Some(Cause::Finished | Cause::Failed | Cause::Unhealthy) => {
            let has_worked = run_time(task, state.now()) >= Some(UpdateConfig::MONITOR);
            has_worked.then_some(task.status.since)
        }
    }
}
