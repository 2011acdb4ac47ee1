//! Which volumes of a service are bound to a node, and where the data of an unbound one is.

pub mod apart;
pub(crate) mod defined;
pub mod forks;
mod home;
pub mod kinds;
pub(crate) mod member_path;
pub mod notices;
pub(crate) mod overlap;
pub mod own_copies;
mod path_twins;
pub(crate) mod sharing;
mod stay;
pub mod writers;

use std::collections::{BTreeMap, BTreeSet};

use weft_model::{
    Desired, Node, NodeId, Service, State, Task, TaskState,
    object::{NodeVolumes, Slot},
    spec::{Access, ContainerSpec, Mount, SHARED_LABEL, VolumeScope},
};

use crate::templates;
pub use home::{Home, home, is_exclusive};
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

/// A mount of a volume that can be bound.
#[derive(Clone, Debug)]
pub struct Use {
    /// Name of the volume, with templates expanded.
    pub name: String,
    pub writes: bool,
    /// Whether no other replica mounts the name. Only such a use causes a binding; the others follow
    /// one that exists.
    pub is_sole: bool,
    /// Whether several tasks may write it at once. It then counts as sole, so that they meet on one node.
    pub is_shared: bool,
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
        if of_plugin && state.binding(&name).is_none() && copies(state, &name).is_empty() {
            return None;
        }
        let is_shared = container.mounts.iter().any(|mount| matches!(mount, Mount::Volume { name, labels, .. } if name == template && is_shared(labels)));
        let is_sole = is_alone
            || is_shared
            || templates::in_slot(template, service, number + 1).is_some_and(|next| next != name);
        let writes = access == Access::ReadWrite;
        (!is_mounted(state, &name)).then_some(Use { name, writes, is_sole, is_shared })
    };
    local_mounts(container).filter_map(of_mount).collect()
}

fn is_shared(labels: &BTreeMap<String, String>) -> bool {
    labels.get(SHARED_LABEL).is_some_and(|value| value == "true")
}

/// Returns whether `new` has all volumes of `old` that can be bound.
pub(crate) fn includes(new: &ContainerSpec, old: &ContainerSpec) -> bool {
    local_mounts(old).all(|mount| local_mounts(new).any(|it| it == mount))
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
    state.binding(name).is_none()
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
    let has_any =
        service.spec.mode.replicas().is_some() && local_mounts(container).next().is_some();
    let slots = has_any.then(|| slots(state, service)).into_iter().flatten();
    slots.flat_map(move |slot| {
        uses(state, service, container, slot).into_iter().map(move |usage| (slot, usage))
    })
}

/// Returns the names of the services that mount each volume that can be bound.
pub fn users(state: &State) -> BTreeMap<String, BTreeSet<String>> {
    let mut users = BTreeMap::<_, BTreeSet<_>>::new();
    for service in state.services() {
        for (_, usage) in all_uses(state, service) {
            users.entry(usage.name).or_default().insert(service.spec.name.clone());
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

/// Returns the nodes on which the slots of a service use a volume: where their tasks run, or else
/// where the last one ran. `only` selects one slot.
pub fn used_on(
    state: &State,
    service: &Service,
    only: Option<Slot>,
    name: &str,
) -> BTreeSet<NodeId> {
    let mut slots: BTreeMap<Slot, Vec<&Task>> = BTreeMap::new();
    for task in state.tasks_of(service.id) {
        if only.is_none_or(|slot| slot == task.slot)
            && task.desired != Desired::Remove
            && has_started(task)
            && mounts(state, service, task, name)
        {
            slots.entry(task.slot).or_default().push(task);
        }
    }
    let mut nodes = BTreeSet::new();
    for tasks in slots.into_values() {
        let (live, ended): (Vec<_>, Vec<_>) = tasks.into_iter().partition(|task| task.is_live());
        // Of two tasks that ran at once, the one that was kept has ended later.
        let last = ended.into_iter().max_by_key(|task| (task.status.since, task.meta.created));
        let last = last.filter(|_| live.is_empty());
        nodes.extend(live.into_iter().chain(last).filter_map(|task| task.node));
    }
    nodes.retain(|node| !state.is_forgotten(name, *node));
    nodes
}

/// Returns the nodes on which any service uses a volume.
pub fn used_by_any_on(state: &State, name: &str) -> BTreeSet<NodeId> {
    candidates(state, name).flat_map(|service| used_on(state, service, None, name)).collect()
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
            && state.binding(name).is_none_or(|it| it.node != node.id)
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
