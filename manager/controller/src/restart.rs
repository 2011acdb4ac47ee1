//! The restart policy: whether and when a task follows one that has ended.

use std::{sync::Arc, time::Duration};

use weft_model::{Service, Task, Time, object::Cause, spec::RestartCondition};

/// Maximum back-off, as a multiple of the policy's delay. It doubles with each consecutive failure.
const BACK_OFF_MAX: u32 = 32;
/// A task that ran this long was healthy: its failure resets the back-off.
const HEALTHY: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Start {
    /// See [`Task::attempt`].
    pub attempt: u32,
    pub at: Time,
}

impl Start {
    /// Returns a start that follows no failure.
    pub(crate) fn first(at: Time) -> Self {
        Self { attempt: 0, at }
    }
}

/// Returns the start of the task that follows `last`, which has ended or is on a node that is down;
/// `None` if the policy allows none. `slot` has all tasks of the slot.
pub(crate) fn after(
    service: &Service,
    last: &Task,
    slot: &[Arc<Task>],
    now: Time,
) -> Option<Start> {
    // As in Compose. A program that stops a database to copy its files relies on that.
    if service.spec.in_project && last.status.is_stopped_on_node() {
        return None;
    }
    match (last.cause().unwrap_or(Cause::NodeLost), service.spec.restart.condition) {
        (Cause::Stopped, _) => Some(Start::first(now)),
        (Cause::NodeLost, RestartCondition::None) if last.ran_since.is_some() => None,
        // The task is not to blame, so this is no attempt and needs no back-off.
        (Cause::NodeLost, _) => Some(Start::first(now)),
        (_, RestartCondition::None) | (Cause::Finished, RestartCondition::OnFailure) => None,
        (Cause::Finished | Cause::Failed | Cause::Unhealthy, _) => retry(service, last, slot, now),
    }
}

/// Returns the next attempt after `ended`, unless the limit of attempts is reached.
fn retry(service: &Service, ended: &Task, slot: &[Arc<Task>], now: Time) -> Option<Start> {
    let policy = service.spec.restart;
    // A job that fails after a long run has failed all the same.
    let was_healthy =
        !service.spec.mode.is_job() && run_time(ended, now).is_some_and(|ran| ran >= HEALTHY);
    let attempt = if was_healthy { 1 } else { ended.attempt + 1 };
    let start = |delay| Start { attempt, at: now.max(ended.status.since + delay) };
    if policy.has_window() {
        let counts = |task: &&Arc<Task>| {
            task.spec_version == ended.spec_version
                && task.attempt > 0
                && ended.status.since.since(task.meta.created) < policy.window
        };
        let allowed = slot.iter().filter(counts).count() < policy.max_attempts as usize;
        // With a back-off, the attempts would leave the window before they reach the limit.
        return allowed.then(|| start(policy.delay));
    }
    let exhausted = policy.max_attempts > 0 && ended.attempt >= policy.max_attempts;
    let factor = 1u32.checked_shl(attempt - 1).unwrap_or(BACK_OFF_MAX).clamp(1, BACK_OFF_MAX);
    (!exhausted).then(|| start(policy.delay * factor))
}

/// Returns for how long the task has run, until its end or until `now`.
pub(crate) fn run_time(task: &Task, now: Time) -> Option<Duration> {
    let end = if task.status.state.is_final() { task.status.since } else { now };
    task.ran_since.map(|start| end.since(start))
}
