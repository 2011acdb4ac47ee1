//! Warnings about the effect of a change on the data in volumes.

use std::collections::BTreeSet;

use weft_model::{
    Node, NodeId, Service, State, Task,
    object::{NodePlugin, NodeVolumes, Slot},
    spec::{Availability, ContainerSpec, Mount, unnamed_volume_warning},
};

use super::{
    Home, apart, home, needs_binding, node_name, overlap, path_twins, sharing, slots, uses,
};
use crate::constraints;

/// Maximum number of notices of one kind: a service may have a volume for each of many slots.
const MAX: usize = 5;

/// Returns the notices for a service that has just been created or changed.
pub fn of_service(state: &State, service: &Service) -> Vec<String> {
    let mut notices = left_behind(state, service);
    let mounts = &service.spec.container.mounts;
    if mounts.is_empty() {
        return notices;
    }
    notices.extend(
        slots(state, service)
            .into_iter()
            .filter(|_| service.spec.mode.replicas().is_some())
            .filter_map(|slot| obstacle(state, service, slot))
            .take(MAX),
    );
    notices.extend(mounts.iter().filter_map(|mount| missing_driver(state, service, mount)));
    notices.extend(shared_by_replicas(state, service));
    notices.extend(kept_apart(state, service));
    notices.extend(
        state
            .volume_disputes(&service.spec)
            .into_iter()
            .map(|(text, hint)| format!("{text}; {hint}")),
    );
    notices.extend(super::writers::twins(state, service).take(MAX).map(|(other, volume)| {
        let (name, other) = (&service.spec.name, &other.spec.name);
        format!("{name} and {other} run the same program on volume {volume}, and both write it")
    }));
    let of_paths = path_twins::notices(state, &service.spec).into_iter();
    let of_paths = BTreeSet::from_iter(of_paths.chain(apart::notices(state, service)));
    notices.extend(of_paths.into_iter().take(MAX));
    notices.extend(overlap::notice(state, service));
    notices.extend(mounts.iter().filter_map(|mount| ignored_options(state, service, mount)));
    notices.extend(
        anonymous(&service.spec.container)
            .map(|target| unnamed_volume_warning(&service.spec.name, target)),
    );
    notices.dedup();
    notices
}

/// Returns why the task of a slot cannot run where the spec wants it.
fn obstacle(state: &State, service: &Service, slot: Slot) -> Option<String> {
    let name = &service.spec.name;
    match (home(state, service, slot), slot) {
        (Home::Nowhere { hint, .. }, _) if hint.is_empty() => None,
        (Home::Nowhere { reason, hint }, _) => {
            Some(format!("new tasks of {name} stay pending: {reason}; {hint}"))
        }
        (Home::Node { node, volume }, Slot::Replica(number)) => {
            let node = state.node(node)?;
            let constraints = &service.spec.placement.constraints;
            let broken = constraints.iter().find(|constraint| !constraint.allows(node))?;
            Some(format!(
                "{name}.{number} stays with volume {volume} on {}, which does not satisfy {broken}; \
                 {}",
                node.description.hostname,
                how_to_move(&volume)
            ))
        }
        (Home::Node { .. } | Home::Anywhere, _) => None,
    }
}

fn missing_driver(state: &State, service: &Service, mount: &Mount) -> Option<String> {
    let (name, driver) = (&service.spec.name, mount.volume_driver()?);
    let mut plugins = state.nodes().flat_map(|node| &node.description.plugins);
    (!plugins.any(|plugin| plugin.is(NodePlugin::VOLUME, driver))).then(|| {
        format!(
            "new tasks of {name} stay pending: missing plugin: no node has the volume driver \
             {driver}; start it on the nodes, or install it: weft plugin install {driver}"
        )
    })
}

fn how_to_move(volume: &str) -> String {
    format!("to move it: weft volume move {volume} NODE")
}

fn kept_apart(state: &State, service: &Service) -> Vec<String> {
    let notice = |super::Use { name: volume, .. }: super::Use| {
        let other = sharing::namesake(state, service, &volume)?;
        // The scope `node` would let one member of a database run on the volume of another.
        let or = match apart::contested(state, &service.spec, &other.spec) {
            Some(_) => "",
            None => ", or accept this with scope=node",
        };
        Some(format!(
            "{} and {} do not share volume {volume}: their constraints keep them on different \
             nodes, so each has its own, and at most one is bound; use two names{or}",
            service.spec.name, other.spec.name
        ))
    };
    let all = uses(state, service, &service.spec.container, Slot::Replica(1));
    let has_own = |it: &super::Use| {
        it.writes || sharing::unreachable_writer(state, service, &it.name).is_none()
    };
    all.into_iter().filter(has_own).filter_map(notice).take(MAX).collect()
}

fn shared_by_replicas(state: &State, service: &Service) -> Vec<String> {
    let name = &service.spec.name;
    let mut shared = uses(state, service, &service.spec.container, Slot::Replica(1));
    shared.retain(|usage| !usage.is_sole);
    let notice = |usage: &super::Use| {
        let volume = &usage.name;
        if service.spec.mode.replicas().is_none() {
            let bound = node_name(state, state.binding(volume)?.node);
            return Some(format!(
                "volume {volume} is on {bound}; the tasks of {name} on other nodes get another \
                 volume of that name"
            ));
        }
        let node = match state.binding(volume) {
            Some(binding) if !sharing::follows(state, service, binding) => return None,
            Some(binding) => node_name(state, binding.node),
            None if needs_binding(state, service, usage)
                && super::used_by_any_on(state, volume).len() <= 1 =>
            {
                "the node".to_owned()
            }
            None => {
                return Some(format!(
                    "the replicas of {name} do not share volume {volume}: each node has its own, and \
                     a task that moves leaves its data behind; name it {volume}{{{{.Task.Slot}}}}, or \
                     accept this with scope=node"
                ));
            }
        };
        Some(format!(
            "all replicas of {name} run on {node} with volume {volume}; scope=node spreads them"
        ))
    };
    shared.iter().filter_map(notice).collect()
}

/// Returns a notice if nodes have the volume already, with other options than the mount asks for.
fn ignored_options(state: &State, service: &Service, mount: &Mount) -> Option<String> {
    let Mount::Volume { name, options, driver, .. } = mount else { return None };
    if name.is_empty() || (!driver.is_empty() && options.is_empty()) {
        return None;
    }
    // A node may not have reported the volume.
    let had_others = |task: &Task| {
        task.container.mounts.iter().any(|mount| {
            matches!(mount, Mount::Volume { name: same, options: old, .. }
                if same == name && old != options)
        })
    };
    let tasks = state.tasks_of(service.id).filter(|task| task.is_live() && had_others(task));
    let used: BTreeSet<NodeId> = tasks.filter_map(|task| task.node).collect();
    let wanted = NodeVolumes::digest(options);
    let differs = |node: &Node| match node.description.volumes.mounted.get(name) {
        // A node that has found the volume at a plugin does not know its options.
        Some(digest) if !driver.is_empty() && *digest == NodeVolumes::digest(&[].into()) => false,
        // A mount without options takes the volume as it is.
        Some(digest) => *digest != wanted && (!options.is_empty() || used.contains(&node.id)),
        None => {
            used.contains(&node.id)
                || (!options.is_empty() && node.description.volumes.filled.contains_key(name))
        }
    };
    let nodes = state.nodes().filter(|node| differs(node));
    let names: BTreeSet<_> = nodes.map(|node| node.description.hostname.as_str()).collect();
    let first = *names.first()?;
    Some(format!(
        "volume {name} exists on {} with other options, which stay in effect there; use another \
         name, or remove its users and run: weft --node {first} volume rm {name}",
        Vec::from_iter(names).join(", ")
    ))
}

fn anonymous(container: &ContainerSpec) -> impl Iterator<Item = &str> {
    container.mounts.iter().filter_map(|mount| match mount {
        Mount::Volume { name, target, options, .. } if name.is_empty() && options.is_empty() => {
            Some(target.as_str())
        }
        Mount::Volume { .. } | Mount::Bind { .. } | Mount::Tmpfs { .. } => None,
    })
}

/// Returns the bound volumes that the running tasks of a service use.
fn in_use(state: &State, service: &Service) -> BTreeSet<String> {
    let tasks = state.tasks_of(service.id).filter(|task| task.is_live());
    let all = tasks.flat_map(|task| uses(state, service, &task.container, task.slot));
    all.map(|usage| usage.name)
        .filter(|name| state.binding(name).is_some_and(|it| sharing::follows(state, service, it)))
        .collect()
}

/// Returns the notices for the volumes that the changed spec does not keep its tasks with.
fn left_behind(state: &State, service: &Service) -> Vec<String> {
    let mut dropped = in_use(state, service);
    if dropped.is_empty() {
        return Vec::new();
    }
    // Fewer replicas find their volumes again when there are more.
    for slot in state.tasks_of(service.id).map(|task| task.slot) {
        for usage in uses(state, service, &service.spec.container, slot) {
            dropped.remove(&usage.name);
        }
    }
    let notice = |volume: &String| {
        let (name, node) = (&service.spec.name, node_name(state, state.binding(volume)?.node));
        Some(format!("{name} leaves volume {volume}, whose data stays on {node}"))
    };
    dropped.iter().filter_map(notice).take(MAX).collect()
}

/// Returns the notices for a service that is about to be removed.
pub fn of_removed_service(service: &Service) -> Vec<String> {
    let name = &service.spec.name;
    anonymous(&service.spec.container).map(|target| unnamed_volume_warning(name, target)).collect()
}

/// Returns the notices for a node whose spec has just been changed: the tasks that would have to
/// leave it.
pub fn of_node(state: &State, node: &Node) -> Vec<String> {
    let stays = |task: &Task| {
        let service = state.service(task.service)?;
        if node.spec.availability != Availability::Drain && constraints::allows(service, node) {
            return None;
        }
        let Home::Node { volume, node: home } = home(state, service, task.slot) else {
            return None;
        };
        let (task, name) = (task.name(), &node.description.hostname);
        let moves =
            node.spec.availability == Availability::Drain && state.binding(&volume).is_some();
        (home == node.id).then(|| match moves {
            true => format!(
                "{task} stays on {name} with volume {volume} until that has moved; to wait for it: \
                 weft node drain {name}"
            ),
            false => {
                format!("{task} stays on {name} with volume {volume}; {}", how_to_move(&volume))
            }
        })
    };
    let tasks = state.tasks_on(node.id).filter(|task| task.is_live());
    tasks.filter_map(|task| stays(task)).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Returns the notices for a node that has been removed.
pub fn of_removed_node(state: &State, node: NodeId) -> Vec<String> {
    let lost = |volume: String| {
        format!(
            "the node had the data of volume {volume}, whose tasks stay pending; restore it with \
             weft volume restore {volume} FILE, or start them without it: weft volume forget {volume}"
        )
    };
    state.volumes_kept_by(node).into_iter().map(lost).collect()
}
