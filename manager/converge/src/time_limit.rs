//! How long a converging service may show no progress. Pure functions.

use std::time::Duration;

use weft_proto::{
    facts::{
        service::is_job,
        task::{delayed_stop, is_unready, state_of},
        time::nanos,
    },
    v1::{self, TaskState},
    well_known::Duration as ProtoDuration,
};

use super::ends::is_stopping;

/// The usual limit. Scheduling and starting a task takes less.
pub(super) const NO_PROGRESS: Duration = Duration::from_secs(30);
/// The limit if only the user can help. A node that has just joined is ready by then.
pub(super) const BLOCKED: Duration = Duration::from_secs(5);
/// The limit while a job runs: a year, which stands for none.
const UNLIMITED: Duration = Duration::from_secs(365 * 24 * 3600);
/// Time for which the managers let an update wait for a primary.
const ELECTION: Duration = Duration::from_secs(60);
/// Maximum time to wait for health checks, whatever the spec allows.
const CHECKING_MAX: Duration = Duration::from_secs(600);

/// Returns the limit. `current` are the tasks of the current spec that should run.
pub(super) fn of<'a>(
    service: &v1::Service,
    all: impl Iterator<Item = &'a v1::Task>,
    current: &[&v1::Task],
) -> Duration {
    let Some(spec) = &service.spec else { return NO_PROGRESS };
    let any_is = |state| current.iter().any(|task| state_of(task) == state);
    let all = Vec::from_iter(all);
    let awaits_job = service.update_status.as_ref().is_some_and(|it| !it.awaited_job.is_empty());
    let works = |task: &&v1::Task| {
        is_unready(task) || (state_of(task) == TaskState::Running && !is_stopping(task))
    };
    if awaits_job || (is_job(spec) && all.iter().any(works)) {
        return UNLIMITED;
    }
    match all.iter().find_map(|task| delayed_stop(task)) {
        // The member that is on its way may belong to another service.
        Some(stuck) if stuck.hint.is_empty() => return CHECKING_MAX + longest_pause(service),
        Some(_) | None => {}
    }
    // A stopping task may free what the others wait for.
    let stopping: Vec<_> = all.into_iter().filter(|task| is_stopping(task)).collect();
    if stopping.is_empty() && is_blocked(current) {
        return BLOCKED;
    }
    let container = spec.container.as_ref();
    let health = container.and_then(|container| container.health.as_ref());
    let checking = health.filter(|_| any_is(TaskState::Starting)).map(max_health_check_time);
    // A task stops with the settings that it was started with.
    let specs = service.previous_spec.iter().chain([spec]);
    let drain = specs.map(|spec| given(&spec.drain_timeout)).max().unwrap_or_default();
    let grace = |task: &v1::Task| task.container.as_ref().or(container)?.stop_grace_period;
    let ending = stopping.iter().map(|task| drain + given(&grace(task))).max().unwrap_or_default();
    let election = if spec.primary_check.is_empty() { Duration::ZERO } else { ELECTION };
    NO_PROGRESS + ending + election + checking.unwrap_or_default() + longest_pause(service)
}

/// Returns for how long the stopping tasks of other services may keep the sources of these mounts.
pub(super) fn handover(mounts: &[&v1::Mount], others: &[v1::Task]) -> Duration {
    let is_shared = |mount: &v1::Mount| {
        !mount.source.is_empty() && mounts.iter().any(|it| it.source == mount.source)
    };
    let stopping = others.iter().filter(|task| is_stopping(task)).flat_map(|task| &task.container);
    let holding = stopping.filter(|spec| spec.mounts.iter().any(is_shared));
    holding.map(|spec| given(&spec.stop_grace_period)).max().unwrap_or_default()
}

/// Returns whether tasks are pending, all for reasons that need the user's help.
fn is_blocked(current: &[&v1::Task]) -> bool {
    let mut waiting = current.iter().filter(|task| state_of(task) != TaskState::Running).peekable();
    waiting.peek().is_some()
        && waiting.all(|task| task.stuck.as_ref().is_some_and(|stuck| !stuck.hint.is_empty()))
}

/// Returns the longest time that an update or rollback in progress may wait on purpose.
fn longest_pause(service: &v1::Service) -> Duration {
    if service.update_status.as_ref().is_none_or(|status| status.completed_at.is_some()) {
        return Duration::ZERO;
    }
    let specs = service.spec.iter().chain(&service.previous_spec);
    let configs = specs.flat_map(|spec| [spec.update, spec.rollback]).flatten();
    configs.map(|config| given(&config.delay).max(given(&config.monitor))).max().unwrap_or_default()
}

fn given(span: &Option<ProtoDuration>) -> Duration {
    Duration::from_nanos(u64::try_from(nanos(span.as_ref())).unwrap_or(u64::MAX))
}

/// Maximum time from starting a container until its health is known, with the node's defaults.
fn max_health_check_time(health: &v1::Health) -> Duration {
    /// Docker's default interval and timeout.
    const SPAN: Duration = Duration::from_secs(30);
    /// Docker's default number of retries.
    const RETRIES: u32 = 3;
    let or = |span: Duration| if span.is_zero() { SPAN } else { span };
    let retries = if health.retries == 0 { RETRIES } else { health.retries };
    let checks = (or(given(&health.interval)) + or(given(&health.timeout))).saturating_mul(retries);
    let starting = given(&health.start_period).saturating_add(given(&health.start_interval));
    starting.saturating_add(checks).min(CHECKING_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stopping_task_with_the_same_volume_extends_the_limit() {
        use v1::DesiredState::{Remove, Running};
        let mount = |source: &str| v1::Mount { source: source.into(), ..Default::default() };
        let task = |(source, desired, seconds): (_, v1::DesiredState, _)| v1::Task {
            desired_state: desired.into(),
            container: Some(v1::ContainerSpec {
                mounts: vec![mount(source)],
                stop_grace_period: Duration::from_secs(seconds).try_into().ok(),
                ..Default::default()
            }),
            ..Default::default()
        };
        let tasks = [("data", Remove, 60), ("data", Running, 70), ("logs", Remove, 80)].map(task);
        assert_eq!(handover(&[&mount("data")], &tasks), Duration::from_secs(60));
    }
}
