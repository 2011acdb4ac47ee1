//! The state of a task.

use crate::v1;

/// Returns the state in Docker's terms.
pub fn state(state: v1::TaskState) -> &'static str {
    match state {
        v1::TaskState::Unspecified | v1::TaskState::New => "new",
        v1::TaskState::Pending => "pending",
        v1::TaskState::Assigned => "assigned",
        v1::TaskState::Accepted => "accepted",
        v1::TaskState::Preparing => "preparing",
        v1::TaskState::Starting => "starting",
        v1::TaskState::Running => "running",
        v1::TaskState::Complete => "complete",
        v1::TaskState::Shutdown => "shutdown",
        v1::TaskState::Failed => "failed",
        v1::TaskState::Rejected => "rejected",
        v1::TaskState::Orphaned => "orphaned",
    }
}

pub fn state_of(task: &v1::Task) -> v1::TaskState {
    task.status.as_ref().map_or(v1::TaskState::Unspecified, v1::TaskStatus::state)
}

/// Returns whether a task should run, at once or when its predecessor has stopped.
pub fn is_wanted(task: &v1::Task) -> bool {
    !matches!(task.desired_state(), v1::DesiredState::Shutdown | v1::DesiredState::Remove)
}

/// Returns whether a task should run and does.
pub fn runs(task: &v1::Task) -> bool {
    is_wanted(task) && state_of(task) == v1::TaskState::Running
}

/// Returns whether a task should run, and fails its readiness check.
pub fn is_unready(task: &v1::Task) -> bool {
    is_wanted(task) && task.status.as_ref().is_some_and(|status| status.unready)
}

/// Returns why a member of a database that is due to stop keeps running.
pub fn delayed_stop(task: &v1::Task) -> Option<&v1::Stuck> {
    task.stuck.as_ref().filter(|_| runs(task))
}

/// Returns a text such as `pulling 40 %` while the task's node gets the image.
pub fn pull_progress(task: &v1::Task) -> Option<&str> {
    let message = task.status.as_ref()?.message.as_str();
    (state_of(task) == v1::TaskState::Preparing && message.starts_with("pulling"))
        .then_some(message)
}

/// Returns the error of a task or what it is waiting for; empty if there is no problem.
pub fn reason(task: &v1::Task) -> String {
    let error = task.status.as_ref().map(|status| &status.error).filter(|it| !it.is_empty());
    error.or(task.stuck.as_ref().map(|stuck| &stuck.reason)).cloned().unwrap_or_default()
}
