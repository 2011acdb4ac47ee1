//! A release succeeds or fails as a whole: what returns with a service that is rolled back, and what stays.

use std::{fmt, sync::Arc};

use weft_model::{
    Service, State, Task,
    object::{Cause, StackRelease, UpdateState},
    secret::SecretKind,
    spec::{ServiceSpec, UpdateConfig},
    stack,
};

use crate::hold;

use crate::route_moves;

/// Number of failures in a row after which a new service counts as failed.
const FAILED_STARTS: u32 = 3;

/// Why a service does not return with its release by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stays {
    DeclinesRollback,
    WritesData,
    HasRun,
}

/// The release of a service that has failed, and the one that it returns to.
pub(crate) struct Failed<'a> {
    /// The release that has given the service its tasks.
    first: &'a StackRelease,
    pub target: &'a StackRelease,
}

impl<'a> Failed<'a> {
    /// Returns `None` if the update is no part of a deployment. Docker's API sends services one by one.
    pub(crate) fn of(state: &'a State, service: &Service) -> Option<Self> {
        let stack = stack::name(&service.spec.labels)?;
        let previous = service.previous.as_ref()?;
        let history = state.stack_history(stack);
        let has = |release: &StackRelease, spec: &ServiceSpec| {
            release.service(&spec.name).is_some_and(|own| own.makes_same_tasks(spec))
        };
        let back = history.iter().rposition(|release| has(release, previous))?;
        let (target, later) = (history[back], &history[back + 1..]);
        let spec = state.as_released(&service.spec);
        let first = *later.iter().find(|release| has(release, spec))?;
        let mut deployments = state.stack_releases(stack).iter();
        deployments.any(|it| it.number == first.number).then_some(Self { first, target })
    }

    /// Like [`Self::of`], for a service that the last deployment has created.
    pub(crate) fn of_new(state: &'a State, service: &Service) -> Option<Self> {
        let stack = stack::name(&service.spec.labels)?;
        let first =
            state.stack_releases(stack).last().filter(|it| it.time <= service.meta.created)?;
        let history = state.stack_history(stack);
        let target = history.into_iter().rfind(|it| it.number < first.number && !it.failed)?;
        Some(Self { first, target })
    }

    /// Returns the services that have got their tasks since the target and by the failed release, each
    /// with the spec to return to.
    pub(crate) fn changed(&self, state: &State) -> Vec<(Arc<Service>, ServiceSpec)> {
        let pair = |released: &Arc<ServiceSpec>| {
            let service = state.service_named(&released.name)?;
            let mut earlier = ServiceSpec::clone(self.target.service(&released.name)?);
            let is_changed = earlier != **released && !earlier.differs_only_in_deployed(released);
            let settled = state.settled_spec(service)?;
            earlier.amend(released, &settled);
            (is_changed && released.makes_same_tasks(state.as_released(&settled)))
                .then(|| (Arc::clone(service), earlier))
        };
        self.first.services.iter().filter_map(pair).collect()
    }
}

/// Returns whether a task of the service's present spec has come to a node.
pub fn has_begun(state: &State, service: &Service) -> bool {
    let mut tasks = state.tasks_of(service.id);
    tasks.any(|task| task.spec_version == service.spec_version && task.node.is_some())
}

/// Returns the last task of a service that has never been updated, and fails again and again.
pub fn failed_start<'a>(state: &'a State, service: &Service) -> Option<&'a Task> {
    let tasks = || state.tasks_of(service.id).map(|task| &**task);
    let has_failed = |task: &&Task| {
        task.attempt + 1 >= FAILED_STARTS
            && matches!(task.cause(), Some(Cause::Failed | Cause::Unhealthy))
    };
    let last = tasks().filter(has_failed).max_by_key(|task| task.status.since)?;
    let watch = service.spec.update.monitor.unwrap_or(UpdateConfig::MONITOR);
    let has_recovered = tasks().any(|task| {
        task.is_ready() && task.ran_since.is_some_and(|since| state.now().since(since) > watch)
    });
    (service.previous.is_none() && !service.spec.mode.is_job() && !has_recovered).then_some(last)
}

/// Returns whether a service that the last deployment of its stack has brought does not work.
pub fn is_failed_newcomer(state: &State, service: &Service) -> bool {
    let last = stack::name(&service.spec.labels).and_then(|it| state.stack_releases(it).last());
    let is_new = last.is_some_and(|release| release.time <= service.meta.created);
    route_moves::rejection(state, service).is_some()
        || is_new
            && failed_start(state, service).is_some()
            && !state.tasks_of(service.id).any(|task| task.is_ready())
}

/// Returns why a service keeps its present spec when another one is rolled back.
pub fn stays(state: &State, service: &Service) -> Option<Stays> {
    let runs_once = service.spec.schedule.is_none()
        && (service.spec.mode.is_job() || hold::is_awaited(state, service));
    if service.spec.update.declines_rollback() {
        Some(Stays::DeclinesRollback)
    } else if !has_begun(state, service) {
        None
    } else if runs_once {
        Some(Stays::HasRun)
    } else {
        service.spec.container.writes_data().then_some(Stays::WritesData)
    }
}

/// Gives an earlier spec the present contents of the secrets that a service which stays has too. A
/// database and its clients would disagree otherwise. Returns a notice for each.
pub fn keep_shared_secrets(
    state: &State,
    service: &Service,
    earlier: &mut ServiceSpec,
) -> Vec<String> {
    let mut kept = Vec::new();
    for usage in earlier.container.secrets.iter_mut().filter(|it| it.kind == SecretKind::Secret) {
        let mut present = service.spec.container.secret_versions();
        let Some(new) =
            present.find(|new| usage.version.is_some_and(|old| old.id == new.id && old != *new))
        else {
            continue;
        };
        let is_shared = state.services().any(|other| {
            other.id != service.id
                && other.spec.container.secret_versions().any(|theirs| theirs == new)
                && stays(state, other).is_some()
        });
        if is_shared {
            usage.version = Some(new);
            kept.push(format!(
                "{} keeps the new content of secret {}",
                service.spec.name, usage.source
            ));
        }
    }
    kept
}

/// A deployment that has failed in some services, and that others still run.
#[derive(Debug, PartialEq, Eq)]
pub struct HalfApplied<'a> {
    pub number: u64,
    pub failed: Vec<&'a Arc<Service>>,
    pub applied: Vec<&'a Arc<Service>>,
}

pub fn half_applied<'a>(state: &'a State, stack: &'a str) -> Option<HalfApplied<'a>> {
    let release = state.stack_releases(stack).last().filter(|it| it.restores.is_none())?;
    let history = state.stack_history(stack);
    let before = history.iter().rfind(|it| it.number < release.number && !it.failed)?;
    let mut found = HalfApplied { number: release.number, failed: Vec::new(), applied: Vec::new() };
    for service in state.stack_services(stack).filter(|it| !it.spec.mode.is_job() && !it.stopped) {
        let Some(released) = release.service(&service.spec.name) else { continue };
        if is_failed_newcomer(state, service) {
            found.failed.push(service);
            continue;
        }
        let Some(earlier) = before.service(&released.name) else { continue };
        if earlier.makes_same_tasks(released) || hold::is_awaited(state, service) {
            continue;
        }
        let runs = |spec: &ServiceSpec| state.are_of_one_release(spec, &service.spec);
        let has_halted = service
            .update
            .as_ref()
            .is_some_and(|update| update.state == UpdateState::Paused && !update.is_canary());
        if runs(released) && !has_halted {
            found.applied.push(service);
        } else if runs(released) || runs(earlier) || is_taken_back(service, release) {
            found.failed.push(service);
        }
    }
    (!found.failed.is_empty() && !found.applied.is_empty()).then_some(found)
}

fn is_taken_back(service: &Service, release: &StackRelease) -> bool {
    let states =
        [UpdateState::RollbackStarted, UpdateState::RollbackPaused, UpdateState::RollbackCompleted];
    service
        .update
        .as_ref()
        .is_some_and(|it| states.contains(&it.state) && it.started >= release.time)
}

impl fmt::Display for Stays {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DeclinesRollback => "has another failure action",
            Self::WritesData => "writes data",
            Self::HasRun => "is a job that has run",
        })
    }
}
