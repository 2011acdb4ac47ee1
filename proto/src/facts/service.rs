//! The mode, the schedule and the dependencies of a service.

use std::collections::BTreeSet;

use prost_types::Timestamp;
use weft_model::stack;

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

pub fn stack_of(spec: &v1::ServiceSpec) -> Option<&str> {
    stack::name(&spec.labels)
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

/// Returns the names with those of the services that they depend on, also by way of others.
pub fn with_dependencies(all: &[v1::ServiceSpec], mut names: BTreeSet<String>) -> BTreeSet<String> {
    let mut open = Vec::from_iter(names.clone());
    while let Some(name) = open.pop() {
        let named = all.iter().filter(|spec| spec.name == name);
        let others = named.flat_map(|spec| stack::dependencies(&spec.labels));
        open.extend(
            others.map(|(other, _)| other.to_owned()).filter(|it| names.insert(it.clone())),
        );
    }
    names
}
