//! Status of a rolling update: pauses it or rolls it back after failures, and completes it.

mod take_back;

use weft_model::{
    Command, Service, State, Task, Time,
    object::{UpdateState, UpdateStatus},
    spec::FailureAction,
};

use crate::{
    draft::Draft,
    hold,
    members::primary::{self, Verdict},
    release,
    rollout::{self, Rollout},
    route_moves, slots,
};

/// Start of the status message during a rollback.
const ROLLING_BACK: &str = "rollback in progress";

/// Takes the failure action of every update in which too many slots have failed.
pub(crate) fn run(draft: &mut Draft) {
    // First, or the job would return with its release, and have no status that says why.
    for job in draft.services() {
        take_back_job(draft, &job);
    }
    for id in draft.services().iter().map(|service| service.id) {
        // The failure of a fellow may have changed the service in this loop.
        let Some(service) = draft.state().service(id).cloned() else { continue };
        judge_heir(draft, &service);
        let Some(update) = service.update_in_progress().filter(|_| !service.stopped) else {
            continue;
        };
        let state = draft.state().clone();
        let slots = slots::of(&state, &service);
        let awaited = hold::awaited(&state, &service);
        let failed = match awaited {
            Some(step) => hold::failure(&state, step),
            None => Rollout::of(draft, &service, &slots).and_then(|it| it.fatal_failure()),
        };
        let Some(failed) = failed else {
            note_wait(draft, &service, update, awaited);
            judge_primary(draft, &service, update);
            continue;
        };
        // The previous spec has nothing to do with a rebalance.
        let rolls_back = service.rebalance.is_empty()
            && service.update_config().failure_action == FailureAction::Rollback;
        let cause = format!("{} failed: {}", failed.name(), reason(failed));
        // With no old task left to protect, the update waits for one that may only be slow.
        let may_recover = failed.status.unready
            && state
                .with_fellows(&service)
                .all(|part| rollout::leaving(&state, part).next().is_none());
        let is_rolled_back = rolls_back && take_back::with_release(draft, &service, &cause);
        if is_rolled_back || !may_recover {
            halt_fellows(draft, &service, is_rolled_back, &cause);
        }
        if !is_rolled_back && !may_recover {
            let cause = match awaited {
                Some(_) => format!(": {cause}"),
                None => format!(
                    " due to failure or early termination of task {}: {}",
                    failed.id.short(),
                    reason(failed)
                ),
            };
            pause(draft, &service, update, &cause);
        }
    }
}

/// Returns a scheduled job to its former spec if the migration of its release has failed. It has no
/// tasks that a pause could keep.
fn take_back_job(draft: &mut Draft, job: &Service) {
    let state = draft.state().clone();
    let step = hold::awaited_by_schedule(&state, job);
    let Some(failed) = step.and_then(|step| hold::failure(&state, step)) else { return };
    take_back::alone(draft, job);
    if draft.state().service(job.id).is_some_and(|next| next.spec != job.spec) {
        let status = UpdateStatus {
            state: UpdateState::RollbackCompleted,
            started: draft.now(),
            completed: Some(draft.now()),
            message: format!("rollback completed: {} failed: {}", failed.name(), reason(failed)),
            pause_after: 0,
            not_rolled_back: String::new(),
        };
        set_status(draft, job, status);
    }
}

/// Returns the commands that take back a release whose tasks run, but answer badly.
pub fn reject(state: &State, now: Time, service: &Service, cause: &str) -> Vec<Command> {
    let mut draft = Draft::new(state, now);
    match service.release_on_trial() {
        Some(_) => take_back(&mut draft, service, cause),
        None => take_back::with_heir(&mut draft, service, cause),
    }
    draft.finish().commands
}

/// Takes back the release of a new service that was to get a route, and keeps failing.
fn judge_heir(draft: &mut Draft, service: &Service) {
    let state = draft.state().clone();
    if service.spec.update.failure_action == FailureAction::Rollback
        && route_moves::is_heir(&state, service)
        && route_moves::rejection(&state, service).is_none()
        && let Some(failed) = release::failed_start(&state, service)
    {
        take_back::with_heir(
            draft,
            service,
            &format!("{} failed: {}", failed.name(), reason(failed)),
        );
    }
}

fn judge_primary(draft: &mut Draft, service: &Service, update: &UpdateStatus) {
    // A paused update would leave a wrong check in force.
    let rolls_back = primary::has_new_check(service)
        || service.update_config().failure_action == FailureAction::Rollback;
    match primary::judge(draft.state(), service, draft.now()) {
        Verdict::Passed | Verdict::Open(None) => {}
        Verdict::Open(Some(at)) => draft.wake(at),
        Verdict::Failed(cause) if rolls_back => take_back(draft, service, &cause),
        Verdict::Failed(cause) => {
            pause(draft, service, update, &format!(": {cause}"));
            halt_fellows(draft, service, false, &cause);
        }
    }
}

fn take_back(draft: &mut Draft, service: &Service, cause: &str) {
    let Some(update) = service.release_on_trial() else { return };
    let is_rolled_back = take_back::with_release(draft, service, cause);
    if !is_rolled_back {
        pause(draft, service, update, &format!(": {cause}"));
    }
    halt_fellows(draft, service, is_rolled_back, cause);
}

/// Keeps a release that has failed in one service of a database from the others, which would try it
/// in their turn, or get it with their next restart.
fn halt_fellows(draft: &mut Draft, service: &Service, rolls_back: bool, cause: &str) {
    let state = draft.state().clone();
    for fellow in state.fellows(service).filter(|_| service.rebalance.is_empty()) {
        let Some(update) = fellow.update_in_progress() else { continue };
        let is_rolled_back = rolls_back && take_back::with_release(draft, fellow, cause);
        if !is_rolled_back && fellow.release_on_trial().is_some() {
            pause(draft, fellow, update, &format!(": {cause}"));
        }
    }
}

/// Keeps the name of the awaited step in the message.
fn note_wait(draft: &mut Draft, service: &Service, update: &UpdateStatus, step: Option<&Service>) {
    let message = match step {
        Some(step) => format!("{}{}", UpdateStatus::WAITS_FOR, step.spec.name),
        None if update.message.starts_with(UpdateStatus::WAITS_FOR) => {
            "update in progress".to_owned()
        }
        None => return,
    };
    if message != update.message {
        set_status(draft, service, UpdateStatus { message, ..update.clone() });
    }
}

fn pause(draft: &mut Draft, service: &Service, update: &UpdateStatus, cause: &str) {
    let (state, what) = match update.state {
        UpdateState::RollbackStarted => (UpdateState::RollbackPaused, "rollback"),
        _ if !service.rebalance.is_empty() => (UpdateState::Paused, "rebalance"),
        _ => (UpdateState::Paused, "update"),
    };
    let message = format!("{what} paused{cause}");
    set_status(draft, service, UpdateStatus { state, message, pause_after: 0, ..update.clone() });
}

/// Ends an update all of whose slots are done.
pub(crate) fn complete(draft: &mut Draft, service: &Service, update: &UpdateStatus) {
    let tasks = Vec::from_iter(
        draft.state().tasks_of(service.id).filter(|it| slots::fills(draft.state(), it)),
    );
    let (new, all) =
        (tasks.iter().filter(|it| slots::is_current(service, it)).count(), tasks.len());
    if update.pause_after > 0 && new < all {
        let (state, message) =
            (UpdateState::Paused, format!("update paused after {new} of {all} tasks"));
        return set_status(draft, service, UpdateStatus { state, message, ..update.clone() });
    }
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
