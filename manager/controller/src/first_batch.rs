//! Keeps a release from the other slots until the update goes beyond its first batch. A slot that needs
//! a task meanwhile gets a stand-in with the former spec, which the update replaces in its turn.

use std::{cmp::Ordering, collections::BTreeMap};

use weft_model::{
    Desired, Service, State, Task, Time,
    object::{Cause, Slot, UpdateState},
    spec::{RestartCondition, UpdateConfig},
};

use crate::{
    restart::run_time,
    standing::{is_away, is_current, node_of},
};

/// Returns whether the next task of a slot is a stand-in. `last` is the task that it follows.
pub(crate) fn spares(state: &State, service: &Service, slot: Slot, last: Option<&Task>) -> bool {
    let Some(started) = trial_start(service) else { return false };
    let is_needed = match last {
        Some(_) if service.spec.restart.condition == RestartCondition::None => false,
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

/// Returns whether the first batch is full, and no later one has begun. The run time of a task does not
/// tell that: only the leader knows how much of it was watched, and how the task has answered.
fn is_open(state: &State, service: &Service) -> bool {
    let config = service.update_config();
    let mut begun = BTreeMap::<Slot, Time>::new();
    for task in released(state, service) {
        let at = begun.entry(task.slot).or_insert(task.meta.created);
        *at = task.meta.created.min(*at);
    }
    let first_run = released(state, service).filter_map(|task| task.ran_since).min();
    let is_later = |at: &Time| first_run.is_some_and(|start| *at >= start + config.first_watch());
    match begun.len().cmp(&(config.parallelism as usize)) {
        Ordering::Less => false,
        // A slot may have begun late, in place of one that scaling has removed.
        Ordering::Equal => true,
        Ordering::Greater => !begun.values().any(is_later),
    }
}

fn released<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = &'a Task> {
    let tasks = state.tasks_of(service.id).map(|task| &**task);
    tasks.filter(|task| is_current(service, task) && task.desired != Desired::Remove)
}

/// Returns when a task crashed or lost its node. One that fails at its start has nothing to protect,
/// and the release may be its repair.
fn interruption(state: &State, task: &Task) -> Option<Time> {
    match task.cause() {
        None => node_of(state, task).filter(|_| is_away(state, task)).map(|node| node.since),
        Some(Cause::Stopped | Cause::Finished) => None,
        Some(Cause::NodeLost) => Some(task.status.since),
        Some(Cause::Failed | Cause::Unhealthy) => {
            let has_worked = run_time(task, state.now()) >= Some(UpdateConfig::MONITOR);
            has_worked.then_some(task.status.since)
        }
    }
}
