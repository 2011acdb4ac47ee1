//! Ends the tasks of stopped services, each before those that it depends on.

use std::collections::BTreeSet;

use weft_model::{Desired, Service, ServiceId, State, stack};

use crate::{draft::Draft, slots};

/// Stops the tasks of a stopped service, unless a dependant may still write to it.
pub(crate) fn run(draft: &mut Draft, service: &Service) {
    let state = draft.state().clone();
    let waits = is_busy(&state, service)
        && stopping(&state).any(|other| {
            // Services from different versions of a file can depend on each other.
            dependencies(&state, other).contains(&service.id)
                && !dependencies(&state, service).contains(&other.id)
        });
    for task in state.tasks_of(service.id).filter(|task| task.desired == Desired::Running) {
        if !waits || !slots::has_started(task) {
            slots::stop(draft, task);
        }
    }
}

/// Returns the stopped services whose tasks have not all ended.
pub(crate) fn stopping(state: &State) -> impl Iterator<Item = &Service> {
    state
        .services()
        .map(|service| &**service)
        .filter(|service| service.stopped && is_busy(state, service))
}

/// Returns whether a replica in a project has ended, and its restart policy has left it so.
pub fn has_exited(state: &State, service: &Service) -> bool {
    service.spec.in_project
        && !service.spec.mode.is_job()
        && service.update_in_progress().is_none()
        && slots::of(state, service).values().any(|slot| {
            let newest = slot.iter().max_by_key(|task| task.meta.created);
            slot.iter().all(|task| !task.is_live())
                && newest.is_some_and(|task| {
                    task.spec_version == service.spec_version
                        && task.desired != Desired::Remove
                        // The task of a global service also ends with the drain of its node.
&& (service.spec.mode.replicas().is_some() || slots::may_stay(state, service, task))
&& task.status.state.is_final()
                })
        })
}

fn is_busy(state: &State, service: &Service) -> bool {
    state
        .tasks_of(service.id)
        .any(|task| slots::fills(state, task) || slots::is_ending(state, task))
}

/// Returns the services that a service depends on, also by way of others.
pub fn dependencies(state: &State, service: &Service) -> BTreeSet<ServiceId> {
    let mut found = BTreeSet::new();
    let mut open = vec![service];
    while let Some(next) = open.pop() {
        let direct = stack::dependencies(&next.spec.labels)
            .filter_map(|(name, _)| state.service_named(name));
        open.extend(direct.filter(|other| found.insert(other.id)).map(|other| &**other));
    }
    found
}
