//! Whether a service of a project needs the paths, devices or network of its host.

use weft_model::{Service, State, spec::Constraint, stack};

use crate::host_paths::{paths, share_data};

pub(super) fn is_constrained(service: &Service) -> bool {
    service.spec.placement.constraints.iter().any(Constraint::is_on_node)
}

pub(super) fn names_node(service: &Service) -> bool {
    service.spec.placement.constraints.iter().any(Constraint::names_node)
}

/// Returns whether a service is of a kind that can be bound.
pub(super) fn is_eligible(service: &Service) -> bool {
    let spec = &service.spec;
    spec.in_project
        && spec.mode.replicas().is_some()
        && !spec.container.is_confined()
        && spec.container.one_off.is_none()
        && spec.labels.get(stack::ANY_NODE).is_none_or(|value| !value.eq_ignore_ascii_case("true"))
}

/// Returns whether a service must stay on one node, for itself or for one that shares its network.
pub(super) fn needs_host(state: &State, service: &Service) -> bool {
    let mut sidecars = state
        .services_with_affinity()
        .filter(|other| other.spec.container.network_of == service.spec.name);
    is_eligible(service)
        && (needs_host_itself(state, service)
            || sidecars.any(|sidecar| is_eligible(sidecar) && needs_host_itself(state, sidecar)))
}

fn needs_host_itself(state: &State, service: &Service) -> bool {
    let container = &service.spec.container;
    let own = paths(container);
    if !is_constrained(service) || names_node(service) {
        let has_devices = container.devices.iter().any(|device| {
            !stack::ON_EVERY_HOST.contains(&device.split(':').next().unwrap_or_default())
        });
        return !own.is_empty() || has_devices || container.host_network;
    }
    // Constraints say where sockets, devices and read-only files are, but not where data was written.
    let mut project = state.stack_services(stack::name(&service.spec.labels).unwrap_or_default());
    !own.is_empty() && project.any(|other| share_data(&own, &paths(&other.spec.container)))
}
