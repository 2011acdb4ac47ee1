//! The volumes and host directories that hold the slots of a service on their nodes.

pub mod choices;
pub mod claims;
pub(crate) mod companions;
pub(crate) mod defined;
pub mod forks;
mod home;
pub mod kinds;
pub mod notices;
pub(crate) mod overlap;
mod stay;
pub mod writers;

use std::collections::{BTreeMap, BTreeSet};

use weft_model::{
    Desired, Node, NodeId, Service, State, Task, TaskState,
    object::{NodeVolumes, Slot},
    spec::{Access, ContainerSpec, Mount, VolumeScope, data_paths, path_of},
    stack,
};

use crate::templates;
pub(crate) use home::without_node;
pub use home::{Home, home, how_to_move, is_exclusive};
pub(crate) use stay::{Waiver, waiver};

/// Reason why volumes cannot move, or cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    pub reason: String,
    /// Empty if the obstacle passes by itself.
    pub hint: String,
}

impl Obstacle {
    pub(crate) fn new(reason: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { reason: reason.into(), hint: hint.into() }
    }
}

/// A mount of a volume or directory that can be bound.
#[derive(Clone, Debug)]
pub struct Use {
    /// Name of the volume, or path of the directory, with templates expanded.
    pub name: String,
    pub writes: bool,
    /// Whether no other replica mounts the name. Only such a use causes a binding; the others follow
    /// one that exists.
    pub is_sole: bool,
    /// Whether several tasks may write it at once. It then counts as sole, so that they meet on one node.
    pub is_shared: bool,
}

impl Use {
    pub fn is_path(&self) -> bool {
        self.name.starts_with('/')
    }
}

/// Returns `volume NAME`, or the path of a directory.
pub fn title(name: &str) -> String {
    if name.starts_with('/') { name.to_owned() } else { format!("volume {name}") }
}

/// Returns the name or path that a mount has in the first slot of a service.
pub(crate) fn source_of(mount: &Mount, service: &Service) -> Option<String> {
    let source = match mount {
        Mount::Volume { name, .. } => name.clone(),
        Mount::Bind { .. } | Mount::Tmpfs { .. } => path_of(mount)?.0,
    };
    templates::in_slot(&source, service, 1)
}

/// Returns the paths that may hold the slots of a service, each with whether it is marked as shared.
fn held_paths(service: &Service, container: &ContainerSpec) -> BTreeMap<String, bool> {
    let spec = &service.spec;
    let is_anywhere =
        spec.labels.get(stack::ANY_NODE).is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let is_plain_job = spec.mode.is_job() && container.one_off.is_none();
    if is_anywhere || is_plain_job { BTreeMap::new() } else { data_paths(container) }
}

/// Returns the volumes that can be bound in a slot of a service with this spec.
pub fn uses(state: &State, service: &Service, container: &ContainerSpec, slot: Slot) -> Vec<Use> {
    let Slot::Replica(number) = slot else { return Vec::new() };
    // A one-off command follows the bindings of its service, and causes none.
    let is_alone = container.one_off.is_none()
        && service.spec.mode.replicas().is_some_and(|replicas| replicas <= 1);
    let of_mount = |(template, access, of_plugin): (&str, Access, bool)| {
        let name = templates::in_slot(template, service, number)?;
        // Only a node that has the volume of a plugin knows whether its files are local.
        if of_plugin && !state.is_bound(&name) && copies(state, &name).is_empty() {
            return None;
        }
        let is_shared = container.mounts.iter().any(|mount| {
            mount.is_shared() && matches!(mount, Mount::Volume { name, .. } if name == template)
        });
        let is_sole = is_alone
            || is_shared
            || templates::in_slot(template, service, number + 1).is_some_and(|next| next != name);
        let writes = access == Access::ReadWrite;
        (!is_mounted(state, &name)).then_some(Use { name, writes, is_sole, is_shared })
    };
    let paths = held_paths(service, container).into_iter().filter_map(|(template, is_shared)| {
        let name = templates::in_slot(&template, service, number)?;
        Some(Use { name, writes: true, is_sole: container.one_off.is_none(), is_shared })
    });
    local_mounts(container).filter_map(of_mount).chain(paths).collect()
}

/// Returns whether `new` has all volumes and directories of `old` that can be bound.
pub(crate) fn includes(new: &ContainerSpec, old: &ContainerSpec) -> bool {
    let paths = data_paths(new);
    local_mounts(old).all(|mount| local_mounts(new).any(|it| it == mount))
        && data_paths(old).keys().all(|path| paths.contains_key(path))
}

/// Returns whether a task mounts a volume that can be bound.
pub fn mounts(state: &State, service: &Service, task: &Task, name: &str) -> bool {
    uses(state, service, &task.container, task.slot).iter().any(|usage| usage.name == name)
}

/// Returns the name and access of the named volumes that may have files on the disk of a node, and
/// whether they name a plugin.
fn local_mounts(container: &ContainerSpec) -> impl Iterator<Item = (&str, Access, bool)> {
    container.mounts.iter().filter_map(|mount| match mount {
        Mount::Volume { name, access, options, driver, scope: VolumeScope::Cluster, .. }
            if !name.is_empty() && options.is_empty() =>
        {
            Some((name.as_str(), *access, !driver.is_empty()))
        }
        Mount::Volume { .. } | Mount::Bind { .. } | Mount::Tmpfs { .. } => None,
    })
}

/// Returns whether the volume was created with options, by `weft volume create` for example.
fn is_mounted(state: &State, name: &str) -> bool {
    !state.is_bound(name)
        && state.nodes().any(|node| node.description.volumes.mounted.contains_key(name))
}

/// Returns the replicated services whose spec or tasks may mount a volume. Expanding templates
/// takes too long to do it for all services.
pub fn candidates<'a>(state: &'a State, name: &'a str) -> impl Iterator<Item = &'a Service> {
    let may_expand_to = move |template: &str| match template.split_once(templates::ACTION) {
        Some((start, _)) => name.starts_with(start),
        None => template == name,
    };
    let may_mount = move |service: &&Service| {
        let specs = service.previous.iter().chain([&service.spec]);
        let mut all = specs.flat_map(|spec| local_mounts(&spec.container));
        service.spec.mode.replicas().is_some() && all.any(|(template, ..)| may_expand_to(template))
    };
    state.services().map(|service| &**service).filter(may_mount)
}

/// Returns the slots that a service has or is about to get. The first counts also without replicas.
fn slots(state: &State, service: &Service) -> BTreeSet<Slot> {
    let first = (1..=service.spec.mode.replicas().unwrap_or(0).max(1)).map(Slot::Replica);
    // Scaling down may leave gaps between the numbers.
    let kept = state.tasks_of(service.id).filter(|task| task.desired != Desired::Remove);
    first.chain(kept.map(|task| task.slot)).collect()
}

/// Returns the volumes that can be bound in all slots of a service.
pub fn all_uses<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = (Slot, Use)> {
    let container = &service.spec.container;
    let has_any = service.spec.mode.replicas().is_some()
        && (local_mounts(container).next().is_some() || !data_paths(container).is_empty());
    let slots = has_any.then(|| slots(state, service)).into_iter().flatten();
    slots.flat_map(move |slot| {
        uses(state, service, container, slot).into_iter().map(move |usage| (slot, usage))
    })
}

/// Returns the names of the services that mount each bound volume, by its name and node.
pub fn users(state: &State) -> BTreeMap<(String, NodeId), BTreeSet<String>> {
    let mut users = BTreeMap::<_, BTreeSet<_>>::new();
    for service in state.services() {
        for (slot, usage) in all_uses(state, service) {
            let Some(volume) = claims::volume_of(state, service, slot, &usage) else { continue };
            users.entry((usage.name, volume.node)).or_default().insert(service.spec.name.clone());
        }
    }
    users
}

/// Returns whether an unbound volume must be bound, because of this use or another.
pub fn needs_binding(state: &State, service: &Service, usage: &Use) -> bool {
    let is_sole = |other: &Service| {
        other.id != service.id
            && all_uses(state, other)
                .map(|(_, it)| it)
                .find(|it| it.name == usage.name)
                .is_some_and(|it| it.is_sole)
    };
    usage.is_sole || candidates(state, &usage.name).any(is_sole)
}

/// Returns whether a task has got as far as creating its volumes.
pub fn has_started(task: &Task) -> bool {
    task.ran_since.is_some()
        || task.status.exit_code.is_some()
        || matches!(
            task.status.state,
            TaskState::Starting | TaskState::Running | TaskState::Complete
        )
}

/// Returns the task of a slot that has had its volumes last.
pub(crate) fn last_started<'a>(
    state: &'a State,
    service: &Service,
    slot: Slot,
) -> Option<&'a Task> {
    let started = state.tasks_of(service.id).filter(|it| it.slot == slot && has_started(it));
    started.map(|task| &**task).max_by_key(|it| (it.is_live(), it.status.since, it.meta.created))
}

/// Returns the nodes that have files in a volume.
pub fn copies(state: &State, name: &str) -> BTreeSet<NodeId> {
    let nodes = state.nodes().filter(|node| node.description.volumes.filled.contains_key(name));
    nodes.map(|node| node.id).filter(|node| !state.is_forgotten(name, *node)).collect()
}

/// Returns the volumes of a node that have the data of services, but no binding to it.
pub fn unbound_data(state: &State, node: &Node) -> Vec<String> {
    let judged = state.copies_on(node);
    let filled = node.description.volumes.filled.iter().filter(|(name, generation)| {
        (**generation > 0 || judged.contains_key(*name))
            && !name.contains(NodeVolumes::MOVED)
            && !state.is_forgotten(name, node.id)
            && state.binding_on(name, node.id).is_none()
    });
    filled.map(|(name, _)| name.clone()).collect()
}

/// Returns the name of a node, or its ID if it has been removed or shares its name.
pub fn node_name(state: &State, id: NodeId) -> String {
    let name = state.node(id).map(|node| &node.description.hostname);
    let is_unique = |name: &&String| {
        state.nodes().all(|other| other.id == id || other.description.hostname != **name)
    };
    name.filter(is_unique).map_or_else(|| id.short(), String::clone)
}
