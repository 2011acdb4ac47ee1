//! Status of a rolling update: pauses it or rolls it back after failures, and completes it.

use weft_model::{
    Command, Service, Task,
    command::UpdateKind,
    object::{UpdateState, UpdateStatus},
    spec::FailureAction,
};

use crate::{draft::Draft, rollout::Rollout, slots};

/// Start of the status message during a rollback.
const ROLLING_BACK: &str = "rollback in progress";

/// Takes the failure action of every update in which too many slots have failed.
pub(crate) fn run(draft: &mut Draft) {
    for service in draft.services() {
        let Some(update) = service.update_in_progress() else { continue };
        let slots = slots::of(draft.state(), &service);
        let Some(rollout) = Rollout::of(draft, &service, &slots) else { continue };
        let Some(failed) = rollout.fatal_failure() else { continue };
        match service.update_config().failure_action {
            // The previous spec has nothing to do with a rebalance.
            _ if !service.rebalance.is_empty() => pause(draft, &service, update, failed),
            FailureAction::Rollback => roll_back(draft, &service, update, failed),
            FailureAction::Pause | FailureAction::Continue => {
                pause(draft, &service, update, failed)
            }
        }
    }
}

fn pause(draft: &mut Draft, service: &Service, update: &UpdateStatus, failed: &Task) {
    let (state, what) = match update.state {
        UpdateState::RollbackStarted => (UpdateState::RollbackPaused, "rollback"),
        _ if !service.rebalance.is_empty() => (UpdateState::Paused, "rebalance"),
        _ => (UpdateState::Paused, "update"),
    };
    let message = format!(
        "{what} paused due to failure or early termination of task {}: {}",
        failed.id.short(),
        reason(failed)
    );
    set_status(draft, service, UpdateStatus { state, message, ..update.clone() });
}

fn roll_back(draft: &mut Draft, service: &Service, update: &UpdateStatus, failed: &Task) {
    // After a later change such as scaling, the previous spec has the failing release too.
    let former = service.previous.clone().filter(|previous| {
        update.state == UpdateState::Updating && !previous.makes_same_tasks(&service.spec)
    });
    if let Some(spec) = former
        && let Ok(vips) = draft.state().choose_vips(&spec, &service.vips)
    {
        let (expect, kind) = (Some(service.meta.version), UpdateKind::Rollback);
        draft.decide(Command::UpdateService { id: service.id, expect, spec, vips, kind });
    }
    let Some(next) = draft.state().service(service.id).cloned() else { return };
    match next.update.clone().filter(|_| next.spec_version != service.spec_version) {
        Some(status) => {
            let message = format!("{ROLLING_BACK}: {} failed: {}", failed.name(), reason(failed));
            set_status(draft, &next, UpdateStatus { message, ..status });
        }
        // The former spec cannot be restored, for example because one of its secrets was removed.
        None => pause(draft, service, update, failed),
    }
}

/// Ends an update all of whose slots are done.
pub(crate) fn complete(draft: &mut Draft, service: &Service, update: &UpdateStatus) {
    let (state, message) = match update.state {
        UpdateState::RollbackStarted => (UpdateState::RollbackCompleted, "rollback completed"),
        _ if !service.rebalance.is_empty() => (UpdateState::Completed, "rebalance completed"),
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
