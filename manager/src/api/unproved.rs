//! Detects changes that arrive before a release has passed. They keep the target of its rollback.

use std::sync::Arc;

use weft_manager_controller::hold;
use weft_model::{
    Service, State,
    object::UpdateState,
    spec::{FailureAction, ServiceSpec},
};

/// Returns whether a spec replaces one that has not passed, to which no rollback must lead.
pub(super) fn replaces_unproved(state: &State, service: &Service, spec: &ServiceSpec) -> bool {
    supersedes(state, service, spec) || interrupts_trial(service, spec)
}

/// Returns whether a spec replaces a release that may still be rolled back automatically. That release has
/// not passed, so no rollback must lead to it.
pub(super) fn interrupts_trial(service: &Service, spec: &ServiceSpec) -> bool {
    let is_judged = service.spec.update.failure_action == FailureAction::Rollback
        || service.spec.max_errors_ppm.is_some();
    is_judged
        && service.release_on_trial().is_some()
        && !spec.makes_same_tasks(&service.spec)
        && service.previous.as_ref().is_some_and(|previous| !previous.makes_same_tasks(spec))
}

/// Returns whether a spec replaces one that is held back while tasks of the previous spec serve.
pub(super) fn supersedes(state: &State, service: &Service, spec: &ServiceSpec) -> bool {
    let serves = |previous: &Arc<ServiceSpec>| {
        !previous.makes_same_tasks(spec)
            && state
                .tasks_of(service.id)
                .any(|task| task.is_live() && state.has_spec(task, previous))
    };
    service.update.as_ref().is_some_and(|it| it.state != UpdateState::RollbackPaused)
        && (hold::is_held(state, service)
            || state
                .tasks_of(service.id)
                .any(|task| task.awaits_members() && task.spec_version != service.spec_version))
        && service.previous.as_ref().is_some_and(serves)
}
