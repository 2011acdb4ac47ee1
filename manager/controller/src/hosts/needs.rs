//! The paths, devices and network that a service of a project uses on its host.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use weft_model::{
    Service, State,
    spec::{Access, Constraint, ContainerSpec, Mount, VolumeScope},
    stack,
};

/// Directories without data, however they are mounted.
const TRANSIENT: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/var/run"];

pub(super) type Paths = BTreeMap<String, Access>;

/// Returns the paths of the host that a container mounts, also by way of a volume.
pub(super) fn paths(container: &ContainerSpec) -> Paths {
    let mut all = Paths::new();
    for (source, access) in container.mounts.iter().filter_map(host_path) {
        let path = PathBuf::from_iter(Path::new(source).components());
        if stack::ON_EVERY_HOST.iter().any(|common| path == Path::new(common)) {
            continue;
        }
        let is_transient = source.ends_with(".sock")
            || TRANSIENT.iter().any(|directory| path.starts_with(directory));
        let known = all.entry(path.display().to_string()).or_insert(Access::ReadOnly);
        if access == Access::ReadWrite && !is_transient {
            *known = access;
        }
    }
    all
}

fn host_path(mount: &Mount) -> Option<(&String, Access)> {
    match mount {
        Mount::Bind { source, access, .. } => Some((source, *access)),
        Mount::Volume { options, access, driver, scope: VolumeScope::Cluster, .. }
            if driver.is_empty() =>
        {
            options.get("o")?.split(',').find(|option| matches!(*option, "bind" | "rbind"))?;
            Some((options.get("device")?, *access))
        }
        Mount::Volume { .. } | Mount::Tmpfs { .. } => None,
    }
}

pub(super) fn written(paths: &Paths) -> impl Iterator<Item = &String> {
    paths.iter().filter(|(_, access)| **access == Access::ReadWrite).map(|(path, _)| path)
}

/// Returns whether one of the paths contains `other`, or is a part of it.
pub(super) fn overlaps(paths: &Paths, other: &str) -> bool {
    paths.keys().any(|own| Path::new(own).starts_with(other) || Path::new(other).starts_with(own))
}

/// Returns whether one side mounts what the other writes.
pub(super) fn share_data(one: &Paths, other: &Paths) -> bool {
    written(one).any(|path| overlaps(other, path)) || written(other).any(|path| overlaps(one, path))
}

pub(super) fn is_constrained(service: &Service) -> bool {
    service.spec.placement.constraints.iter().any(Constraint::is_on_node)
}

pub(super) fn names_node(service: &Service) -> bool {
    service.spec.placement.constraints.iter().any(Constraint::names_node)
}

/// Returns whether a service is of a kind that can be bound.
pub(super) fn is_eligible(service: &Service) -> bool {
    let spec = &service.spec;
    (spec.in_project || spec.labels.contains_key(stack::HOST))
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
