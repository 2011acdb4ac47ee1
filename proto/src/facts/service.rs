//! The mode and the schedule of a service.

use prost_types::Timestamp;

use crate::{
    convert::{schedule::spec_of, value},
    v1::{self, JobRunState, service_mode::Mode},
};

/// Returns the requested number of replicas; `None` for a global service.
pub fn replicas(spec: &v1::ServiceSpec) -> Option<u32> {
    match spec.mode.as_ref().and_then(|mode| mode.mode.as_ref()) {
        Some(Mode::Global(_) | Mode::GlobalJob(_)) => None,
        Some(Mode::ReplicatedJob(job)) => Some(job.total_completions),
        Some(Mode::Replicated(replicated)) => Some(replicated.replicas),
        None => Some(1),
    }
}

/// Returns whether the tasks are meant to end.
pub fn is_job(spec: &v1::ServiceSpec) -> bool {
    matches!(
        spec.mode.and_then(|mode| mode.mode),
        Some(Mode::ReplicatedJob(_) | Mode::GlobalJob(_))
    )
}

/// Returns whether the service is a job that needs no tasks until its next run.
pub fn is_between_runs(service: &v1::Service) -> bool {
    service.runs.as_ref().is_some_and(|runs| runs.last_state() != JobRunState::Active)
}

/// Formats a time for people, in the zone of the job's schedule.
pub fn local_time(job: &v1::ServiceSpec, time: &Timestamp) -> String {
    spec_of(&job.schedule.clone().unwrap_or_default()).local(value::time(time))
}
