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
