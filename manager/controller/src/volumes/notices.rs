//! Warnings about the effect of a change on the data in volumes.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::{
    Node, NodeId, Service, State, Task,
    object::{NodePlugin, NodeVolumes, Slot},
    spec::{Availability, ContainerSpec, Mount, unnamed_volume_warning},
    stack,
};

use super::{
    Home, Use,
    claims::{self, Place},
    home, how_to_move, node_name, overlap, slots, title, uses, without_node,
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
    notices.extend(shared_with_other_stacks(state, service));
    notices.extend(
        state
            .volume_disputes(&service.spec)
            .into_iter()
            .map(|(text, hint)| format!("{text}; {hint}")),
    );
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
                "{name}.{number} stays with {} on {}, which does not satisfy {broken}; to move it: {}",
                title(&volume),
                node.description.hostname,
                how_to_move(state, name, &volume, "NODE")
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

fn shared_by_replicas(state: &State, service: &Service) -> Vec<String> {
    let name = &service.spec.name;
    let mut shared = uses(state, service, &service.spec.container, Slot::Replica(1));
    shared.retain(|usage| !usage.is_sole && !usage.is_path());
    let notice = |usage: &Use| {
        let volume = &usage.name;
        if service.spec.mode.replicas().is_none() {
            let bound = node_name(state, state.binding(volume)?.node);
            return Some(format!(
                "volume {volume} is on {bound}; the tasks of {name} on other nodes get another \
                 volume of that name"
            ));
        }
        let node = match claims::resolve(state, service, Slot::Replica(1), usage) {
            Place::Volume(bound) => node_name(state, bound.node),
            Place::New => "the node".to_owned(),
            Place::Last(_) | Place::Undecided(_) => return None,
            Place::Unbound => {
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

/// Returns the directories of a new service that another stack writes, as after a renamed project.
fn shared_with_other_stacks(state: &State, service: &Service) -> Vec<String> {
    let spec = &service.spec;
    let Some(own) = stack::name(&spec.labels).filter(|_| service.previous.is_none()) else {
        return Vec::new();
    };
    let notice = |usage: Use| {
        let volumes = state.volumes_named(&usage.name).filter(|volume| {
            state.node(volume.node).is_some_and(|node| constraints::allows(service, node))
        });
        let other = volumes.flat_map(|volume| &volume.claims).find(|claim| {
            !claim.stack.is_empty()
                && claim.stack != own
                && state.service_named(&claim.service).is_some()
        })?;
        Some(format!(
            "{} and {} both write {}; if they may, mark the mount as shared",
            spec.name, other.service, usage.name
        ))
    };
    let all = uses(state, service, &spec.container, Slot::Replica(1)).into_iter();
    all.filter(|usage| usage.is_path() && !usage.is_shared).filter_map(notice).take(MAX).collect()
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
fn in_use(state: &State, service: &Service) -> BTreeMap<String, NodeId> {
    let tasks = state.tasks_of(service.id).filter(|task| task.is_live());
    let bound = tasks.flat_map(|task| {
        let all = uses(state, service, &task.container, task.slot).into_iter();
        all.filter_map(|usage| state.binding_on(&usage.name, task.node?))
    });
    bound.map(|volume| (volume.name.clone(), volume.node)).collect()
}

/// Returns the notices for the volumes that the changed spec does not keep its tasks with.
fn left_behind(state: &State, service: &Service) -> Vec<String> {
    let mut dropped = in_use(state, service);
    if service.previous.is_none() && service.spec.in_project {
        // The claims have outlasted `down`.
        let paths = state.bindings().filter(|it| it.is_path());
        let own = paths.filter(|it| it.is_claimed_by(&service.spec.name));
        dropped.extend(own.map(|volume| (volume.name.clone(), volume.node)));
    }
    if dropped.is_empty() {
        return Vec::new();
    }
    // Fewer replicas find their volumes again when there are more.
    for slot in state.tasks_of(service.id).map(|task| task.slot).chain([Slot::Replica(1)]) {
        for usage in uses(state, service, &service.spec.container, slot) {
            dropped.remove(&usage.name);
        }
    }
    let notice = |(volume, node): (&String, &NodeId)| {
        let node = node_name(state, *node);
        format!("{} leaves {}, whose data stays on {node}", service.spec.name, title(volume))
    };
    dropped.iter().map(notice).take(MAX).collect()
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
        let moves = node.spec.availability == Availability::Drain
            && state.binding_on(&volume, node.id).is_some_and(|it| !it.is_path());
        (home == node.id).then(|| match moves {
            true => format!(
                "{task} stays on {name} with volume {volume} until that has moved; to wait for it: \
                 weft node drain {name}"
            ),
            false => {
                let way = how_to_move(state, &service.spec.name, &volume, "NODE");
                format!("{task} stays on {name} with {}; to move it: {way}", title(&volume))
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
            "the node had the data of {}, whose tasks stay pending; {}",
            title(&volume),
            without_node(&volume)
        )
    };
    state.volumes_kept_by(node).into_iter().map(lost).collect()
}
