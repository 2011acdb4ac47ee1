//! Holds back the first start of a service, and each run of a job, until the services that it depends
//! on are ready.
//!
//! Later tasks wait only for the job of their update: the failure of one service must not stop the repair of others.

use std::collections::BTreeSet;

use weft_model::{
    Service, State, Task, TaskState,
    stack::{self, Condition},
};

use crate::{hold, release, sidecar};

/// Returns the reason and a hint if the tasks with the spec of `task` have to wait.
pub(crate) fn obstacle(state: &State, service: &Service, task: &Task) -> Option<(String, String)> {
    let waiting = |name: &str, goal| {
        Some((format!("waiting for service {name} to {goal}"), format!("weft service ps {name}")))
    };
    if let Some(step) =
        hold::awaited(state, service).filter(|_| task.spec_version == service.spec_version)
    {
        return waiting(&step.spec.name, "complete");
    }
    if sidecar::waits(state, task) {
        return waiting(&task.container.network_of, "start");
    }
    let is_new_run = (service.spec.mode.is_job() || hold::is_awaited(state, service))
        && task.spec_version == service.spec_version
        && !release::has_begun(state, service);
    if is_new_run && let Some(other) = changing_dependency(state, service) {
        return waiting(&other.spec.name, "be updated");
    }
    let (name, condition) =
        stack::dependencies(&service.spec.labels).find(|(name, condition)| {
            let other = state.service_named(name).filter(|other| other.spec.name == *name);
            other.is_some_and(|other| {
                other.id != service.id
                    && !is_ready(state, other, *condition)
                    && !(hold::is_step(other) && hold::is_of_later_release(state, other, service))
            })
        })?;
    let has_started =
        since_start(state, service).any(|task| task.node.is_some() || task.attempt > 0);
    if has_started && !is_new_run {
        return None;
    }
    let goal = match condition {
        Condition::Started => "start",
        Condition::Healthy => "become healthy",
        Condition::Completed => "complete",
    };
    waiting(name, goal)
}

/// Returns a service that a job depends on, and whose tasks are being replaced.
fn changing_dependency<'a>(state: &'a State, job: &Service) -> Option<&'a Service> {
    let is_changing = |other: &Service| {
        // A failed update stays paused for long, and must not end the nightly backups.
        let has_failed = other.is_paused() && other.release_on_trial().is_none();
        !other.stopped && (other.update_in_progress().is_some() || has_failed && hold::is_step(job))
    };
    let names = stack::dependencies(&job.spec.labels);
    names
        .filter_map(|(name, _)| state.service_named(name))
        .map(|it| &**it)
        .find(|it| is_changing(it))
}

/// Returns the tasks that had not ended when the service was last started.
fn since_start<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = &'a Task> {
    let tasks = state.tasks_of(service.id).map(|task| &**task);
    tasks.filter(|task| task.is_live() || Some(task.meta.created) >= service.started)
}

/// A service that needs no tasks is ready.
fn is_ready(state: &State, service: &Service, condition: Condition) -> bool {
    let tasks = || since_start(state, service);
    let is_complete = |task: &Task| task.status.state == TaskState::Complete;
    let current = || tasks().filter(|task| task.spec_version == service.spec_version);
    match condition {
        _ if service.stopped || state.tasks_of(service.id).next().is_none() => true,
        Condition::Started => tasks().any(|task| is_complete(task) || has_started(task)),
        Condition::Healthy => tasks().any(|task| {
            task.status.state == TaskState::Running
                && !task.status.unhealthy
                && !task.status.unready
        }),
        Condition::Completed => {
            let slots: BTreeSet<_> = current().map(|task| task.slot).collect();
            let done = current().filter(|task| is_complete(task)).map(|task| task.slot);
            !slots.is_empty() && slots == done.collect()
        }
    }
}

/// A task with a health check is `Starting` until it is healthy, for which it may need the waiting
/// service.
fn has_started(task: &Task) -> bool {
    task.ran_since.is_some()
        || task.status.unready
        || (task.status.state == TaskState::Starting && task.container.health.is_some())
}
