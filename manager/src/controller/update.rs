//! Rolls out a changed spec by replacing the tasks of the former spec in batches.

use std::{collections::BTreeSet, sync::Arc};

use weft_model::{
    Command, Desired, Service, Task, TaskId, Time,
    command::UpdateKind,
    object::{UpdateState, UpdateStatus},
    spec::{FailureAction, UpdateOrder},
};

use super::{
    draft::Draft,
    slots::{self, ended_by_itself, fills, is_ending, runs, wanted_slots},
};
use crate::ids::IdSource;

/// Start of the status message during a rollback.
const ROLLING_BACK: &str = "rollback in progress";

/// Advances every update.
pub(super) fn run(draft: &mut Draft, ids: &mut dyn IdSource) {
    for service in draft.services() {
        let Some(update) = &service.update else { continue };
        match update.state {
            UpdateState::Updating | UpdateState::RollbackStarted => {
                advance(draft, &service, update, ids)
            }
            UpdateState::Paused
            | UpdateState::Completed
            | UpdateState::RollbackPaused
            | UpdateState::RollbackCompleted => {}
        }
    }
}

/// Update phase of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SlotUpdate {
    /// Has a task of the former spec and none of the new one.
    Former,
    /// Between the two.
    Changing,
    /// Has a running task of the new spec, or needs none.
    Done,
}

fn advance(draft: &mut Draft, service: &Service, update: &UpdateStatus, ids: &mut dyn IdSource) {
    let config = service.update_config();
    let mut slots = slots::of(draft.state(), service);
    // The slot of a global service on a drained node has only a history, and gets no new task.
    let wanted = BTreeSet::from_iter(wanted_slots(draft.state(), service));
    slots.retain(|slot, tasks| wanted.contains(slot) || tasks.iter().any(|task| task.is_live()));
    let failure = |tasks: &[Arc<Task>]| {
        tasks.iter().find(|task| counts_as_failure(service, update, task)).cloned()
    };
    let failed: Vec<_> = slots.values().filter_map(|tasks| failure(tasks)).collect();
    if let Some(first) = failed.first().filter(|_| !config.tolerates(failed.len(), slots.len())) {
        return match config.failure_action {
            FailureAction::Rollback => roll_back(draft, service, update, first),
            FailureAction::Pause | FailureAction::Continue => pause(draft, service, update, first),
        };
    }
    // The restart policy takes over the slots whose failure is tolerated.
    for task in failed.iter().filter_map(|task| slots.remove(&task.slot)).flatten() {
        if task.is_live() && task.spec_version != service.spec_version {
            draft.decide(Command::Stop { task: task.id, desired: Desired::Shutdown });
        }
    }
    let phases: Vec<_> = slots.values().filter_map(|tasks| phase(draft, service, tasks)).collect();
    let is_done = phases.iter().all(|(phase, _)| *phase == SlotUpdate::Done);
    let rest = match (is_done, update.state) {
        (false, _) => config.delay,
        (true, UpdateState::Updating) => config.final_watch(),
        (true, _) => config.monitor.unwrap_or_default(),
    };
    let until = last_start(service, update, slots.values().flatten()).map(|start| start + rest);
    if let Some(at) = until.filter(|at| *at > draft.now()) {
        return draft.wake(at);
    }
    if is_done {
        return complete(draft, service, update);
    }
    let changing = phases.iter().filter(|(phase, _)| *phase == SlotUpdate::Changing).count();
    let room = match config.parallelism {
        0 => usize::MAX,
        most => (most as usize).saturating_sub(changing),
    };
    for former in phases.iter().filter_map(|(_, former)| former.as_ref()).take(room) {
        replace(draft, service, former, ids);
    }
}

/// Starts to replace a task of the former spec.
fn replace(draft: &mut Draft, service: &Service, former: &Task, ids: &mut dyn IdSource) {
    match service.update_config().order {
        UpdateOrder::StopFirst => {
            draft.decide(Command::Stop { task: former.id, desired: Desired::Shutdown });
        }
        UpdateOrder::StartFirst => {
            let id = TaskId::from_bytes(ids.bytes());
            let (slot, start_at) = (former.slot, draft.now());
            let takes_over = draft.state().hands_over(service);
            draft.decide(Command::CreateTask {
                id,
                service: service.id,
                slot,
                attempt: 0,
                start_at,
                takes_over,
            });
        }
    }
}

fn phase(
    draft: &Draft,
    service: &Service,
    tasks: &[Arc<Task>],
) -> Option<(SlotUpdate, Option<Arc<Task>>)> {
    let current = |task: &&Arc<Task>| task.spec_version == service.spec_version;
    let filling: Vec<_> = tasks.iter().filter(|task| fills(draft.state(), task)).collect();
    let former = filling.iter().find(|task| !current(task)).map(|task| Arc::clone(task));
    let new = filling.iter().find(|task| current(task));
    match (former, new, tasks.first()) {
        // A stopped successor, for example on a drained node, must end before the next one starts.
        (Some(_), None, _) if tasks.iter().any(|task| is_ending(draft.state(), task)) => {
            Some((SlotUpdate::Changing, None))
        }
        (former @ Some(_), None, _) => Some((SlotUpdate::Former, former)),
        (Some(_), Some(_), _) => Some((SlotUpdate::Changing, None)),
        (None, Some(new), _) if runs(new) => Some((SlotUpdate::Done, None)),
        (None, Some(_), _) => Some((SlotUpdate::Changing, None)),
        // Ended under the new spec, and not restarted by the policy.
        (None, None, Some(newest)) if current(&newest) && ended_by_itself(newest) => {
            Some((SlotUpdate::Done, None))
        }
        // All tasks of a slot that is no longer needed are being removed.
        (None, None, Some(newest)) if newest.desired == Desired::Remove => None,
        (None, None, Some(_)) => Some((SlotUpdate::Changing, None)),
        (None, None, None) => None,
    }
}

/// Returns when the last new task started to run.
fn last_start<'a>(
    service: &Service,
    update: &UpdateStatus,
    tasks: impl Iterator<Item = &'a Arc<Task>>,
) -> Option<Time> {
    tasks
        .filter(|task| task.spec_version == service.spec_version && runs(task))
        .filter(|task| task.meta.created >= update.started)
        .map(|task| task.status.since)
        .max()
}

/// Returns whether a task of the update has failed within the monitoring period.
fn counts_as_failure(service: &Service, update: &UpdateStatus, task: &Task) -> bool {
    let ran = task.ran_since.map(|start| task.status.since.since(start)).unwrap_or_default();
    task.spec_version == service.spec_version
        && task.meta.created >= update.started
        && ended_by_itself(task)
        && task.status.exit_code != Some(0)
        && service.update_config().monitor.is_none_or(|monitor| ran <= monitor)
}

fn pause(draft: &mut Draft, service: &Service, update: &UpdateStatus, failed: &Task) {
    let state = match update.state {
        UpdateState::RollbackStarted => UpdateState::RollbackPaused,
        _ => UpdateState::Paused,
    };
    let message = format!(
        "paused due to failure or early termination of task {}: {}",
        failed.id.short(),
        reason(failed)
    );
    set_status(draft, service, UpdateStatus { state, message, ..update.clone() });
}

fn roll_back(draft: &mut Draft, service: &Service, update: &UpdateStatus, failed: &Task) {
    let former = service.previous.clone().filter(|_| update.state == UpdateState::Updating);
    let Some(spec) = former else { return pause(draft, service, update, failed) };
    let Ok(vips) = draft.state().choose_vips(&spec, &service.vips) else { return };
    let expect = Some(service.meta.version);
    let kind = UpdateKind::Rollback;
    draft.decide(Command::UpdateService { id: service.id, expect, spec, vips, kind });
    let Some(next) = draft.state().service(service.id).cloned() else { return };
    match next.update.clone().filter(|status| status.state == UpdateState::RollbackStarted) {
        Some(status) => {
            let message = format!("{ROLLING_BACK}: {} failed: {}", failed.name(), reason(failed));
            set_status(draft, &next, UpdateStatus { message, ..status });
        }
        // The former spec cannot be restored, for example because one of its secrets was removed.
        None => pause(draft, service, update, failed),
    }
}

fn complete(draft: &mut Draft, service: &Service, update: &UpdateStatus) {
    let (state, message) = match update.state {
        UpdateState::RollbackStarted => (UpdateState::RollbackCompleted, "rollback completed"),
        _ => (UpdateState::Completed, "update completed"),
    };
    let completed = Some(draft.now());
    // Keep the failure that caused a rollback.
    let cause = update.message.strip_prefix(ROLLING_BACK).unwrap_or_default();
    let message = format!("{message}{cause}");
    set_status(draft, service, UpdateStatus { state, completed, message, ..update.clone() });
}

fn set_status(draft: &mut Draft, service: &Service, status: UpdateStatus) {
    let expect = Some(service.spec_version);
    draft.decide(Command::SetUpdateStatus { id: service.id, expect, status });
}

fn reason(task: &Task) -> &str {
    if task.status.error.is_empty() { &task.status.message } else { &task.status.error }
}
