//! Keeps one task in a slot, with a back-off between restarts.

use std::{sync::Arc, time::Duration};

use weft_model::{
    Command, Desired, Service, Task, TaskId, TaskState, Time,
    object::Slot,
    spec::{RestartCondition, UpdateOrder},
};

use super::{
    draft::Draft,
    slots::{ended_by_itself, fills, is_ending, runs},
};
use crate::ids::IdSource;

/// Maximum back-off, as a multiple of the policy's delay. It doubles with each consecutive failure.
const BACK_OFF_MAX: u32 = 32;
/// A task that ran this long was healthy: its failure resets the back-off.
const HEALTHY: Duration = Duration::from_secs(60);

/// Ensures that a slot with the given tasks has exactly one live task. Returns whether it created
/// one.
pub(super) fn fill(
    draft: &mut Draft,
    service: &Service,
    slot: Slot,
    tasks: &[Arc<Task>],
    takes_over: bool,
    ids: &mut dyn IdSource,
) -> bool {
    let filling: Vec<_> =
        tasks.iter().filter(|task| fills(draft.state(), task)).map(Arc::clone).collect();
    if !filling.is_empty() {
        keep_one(draft, service, &filling);
        return false;
    }
    if tasks.iter().any(|task| is_ending(draft.state(), task)) {
        return false;
    }
    let start = match tasks.first().filter(|newest| ended_by_itself(newest)) {
        Some(newest) if newest.spec_version == service.spec_version => {
            // Keep the task in the history, whether it is restarted or not.
            if newest.desired == Desired::Running {
                draft.decide(Command::Stop { task: newest.id, desired: Desired::Shutdown });
            }
            restart(service, newest, tasks, draft.now())
        }
        Some(_) | None => Some((0, draft.now())),
    };
    let Some((attempt, start_at)) = start else { return false };
    let id = TaskId::from_bytes(ids.bytes());
    draft.decide(Command::CreateTask {
        id,
        service: service.id,
        slot,
        attempt,
        start_at,
        takes_over,
    });
    true
}

/// Returns the number of consecutive failures and the start time of the task that replaces an ended
/// one, if the policy allows a restart.
fn restart(service: &Service, ended: &Task, slot: &[Arc<Task>], now: Time) -> Option<(u32, Time)> {
    let policy = service.spec.restart;
    let wanted = match policy.condition {
        RestartCondition::Any => true,
        RestartCondition::OnFailure => ended.status.state != TaskState::Complete,
        RestartCondition::None => false,
    };
    // A job that fails after a long run has failed all the same.
    let was_healthy = !service.spec.mode.is_job()
        && ended.ran_since.is_some_and(|run| ended.status.since.since(run) >= HEALTHY);
    let attempt = if was_healthy { 1 } else { ended.attempt + 1 };
    if policy.has_window() {
        let counts = |task: &&Arc<Task>| {
            task.spec_version == ended.spec_version
                && task.attempt > 0
                && ended.status.since.since(task.meta.created) < policy.window
        };
        let allowed = wanted && slot.iter().filter(counts).count() < policy.max_attempts as usize;
        // With a back-off, the attempts would leave the window before they reach the limit.
        return allowed.then(|| (attempt, now.max(ended.status.since + policy.delay)));
    }
    let exhausted = policy.max_attempts > 0 && ended.attempt >= policy.max_attempts;
    if !wanted || exhausted {
        return None;
    }
    let factor = 1u32.checked_shl(attempt - 1).unwrap_or(BACK_OFF_MAX).clamp(1, BACK_OFF_MAX);
    Some((attempt, now.max(ended.status.since + policy.delay * factor)))
}

/// Keeps one of several tasks in a slot: preferably of the current spec, then the oldest, so that a
/// node that reconnects keeps its tasks and their addresses. During a start-first update one old
/// task stays until the new one runs; more would hold addresses that it needs.
fn keep_one(draft: &mut Draft, service: &Service, filling: &[Arc<Task>]) {
    let current = |task: &Task| task.spec_version == service.spec_version;
    let ready = |task: &Task| {
        task.node.and_then(|node| draft.state().node(node)).is_some_and(|node| node.in_touch())
    };
    let rank = |task: &&Arc<Task>| {
        let settled = runs(task) && ready(task);
        (current(task), settled, std::cmp::Reverse((task.meta.created, task.id)))
    };
    let Some(attachments) = filling.iter().max_by_key(rank) else { return };
    let starting = current(attachments) && !runs(attachments);
    let start_first = service.update_config().order == UpdateOrder::StartFirst;
    let until_then = filling
        .iter()
        .filter(|task| start_first && starting && !current(task))
        .max_by_key(rank)
        .map(|task| task.id);
    let others: Vec<_> = filling
        .iter()
        .map(|task| task.id)
        .filter(|task| *task != attachments.id && Some(*task) != until_then)
        .collect();
    for task in others {
        draft.decide(Command::Stop { task, desired: Desired::Shutdown });
    }
}
