//! Finished tasks and the restart policy of their service. Pure functions.

use std::collections::BTreeMap;

use weft_manager_health::condition::{has_failed, slot};
use weft_proto::{
    facts::{
        service::is_job,
        task::{is_wanted, state_of},
        time::nanos,
    },
    v1::{self, DesiredState, RestartCondition, TaskState},
};

/// Returns whether the task exited by itself, successfully or not.
pub(super) fn has_ended(task: &v1::Task) -> bool {
    state_of(task) == TaskState::Complete || has_failed(task)
}

/// Returns whether a node has yet to stop the task.
pub(super) fn is_stopping(task: &v1::Task) -> bool {
    !is_wanted(task) && state_of(task) <= TaskState::Running
}

/// Returns the last task of each slot that has no running task and will not be restarted. `tasks`
/// must be of the same spec version.
pub fn finished<'a>(
    spec: &v1::ServiceSpec,
    tasks: impl Iterator<Item = &'a v1::Task>,
) -> Vec<&'a v1::Task> {
    let mut slots: BTreeMap<_, Vec<&v1::Task>> = BTreeMap::new();
    for task in tasks.filter(|task| task.desired_state() != DesiredState::Remove) {
        slots.entry(slot(task)).or_default().push(task);
    }
    let last = |tasks: Vec<&'a v1::Task>| {
        let over = tasks.iter().all(|task| has_ended(task) || !is_wanted(task));
        let newest = *tasks.iter().filter(|task| has_ended(task)).max_by_key(|task| since(task))?;
        let ended =
            tasks.iter().filter(|task| has_ended(task) && in_window(spec, task, newest)).count();
        (over && !will_restart(spec, newest, ended)).then_some(newest)
    };
    slots.into_values().filter_map(last).collect()
}

/// Returns whether the end of `task` still counts against the restart limit when `newest` ends.
fn in_window(spec: &v1::ServiceSpec, task: &v1::Task, newest: &v1::Task) -> bool {
    let window = nanos(spec.restart.and_then(|policy| policy.window).as_ref());
    let at = |(seconds, nanos): (i64, i32)| i128::from(seconds) * 1_000_000_000 + i128::from(nanos);
    window == 0 || at(since(newest)) - at(since(task)) < window
}

/// Returns whether a finished task will be replaced. `ended` is the number of finished tasks in its
/// slot, including this one.
fn will_restart(spec: &v1::ServiceSpec, task: &v1::Task, ended: usize) -> bool {
    if is_job(spec) && !has_failed(task) {
        return false;
    }
    let Some(policy) = &spec.restart else { return true };
    let exhausted = policy.max_attempts > 0 && ended > policy.max_attempts as usize;
    !exhausted
        && match policy.condition() {
            RestartCondition::Unspecified | RestartCondition::Any => true,
            RestartCondition::OnFailure => has_failed(task),
            RestartCondition::None => false,
        }
}

pub fn since(task: &v1::Task) -> (i64, i32) {
    let time = task.status.as_ref().and_then(|status| status.since.as_ref());
    time.map_or((0, 0), |time| (time.seconds, time.nanos))
}
