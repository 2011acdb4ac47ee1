//! Filters for the nodes of a task, with the reasons for rejecting nodes.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::{
    Node, Service, State, Task,
    object::{NodePlugin, NodeState, Slot, VolumeBinding},
    spec::{Availability, Mount, Reservations},
};

use crate::{
    affinity::{self, Conflict},
    hosts,
    volumes::{claims, defined, how_to_move, title, without_node},
};

/// Reason why a node is unsuitable for a task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FilterReason {
    /// The node has room once its stopping tasks have ended.
    Releasing,
    OutOfTouch,
    /// The node can start no container, for this reason.
    CannotStart(String),
    /// Paused or drained.
    Unavailable(&'static str),
    /// The named service writes this data there, and the task has its own.
    Occupied {
        service: String,
        data: String,
    },
    Affinity(Conflict),
    /// The constraint as written by the user.
    Constraint(String),
    /// The image is for other platforms.
    Platform,
    /// The node's kernel has no IPv6, but a network of the service needs it.
    NoIpv6,
    /// A plain overlay network does not reach the node.
    Closed {
        network: String,
        is_ingress: bool,
    },
    /// The named network or volume driver does not answer on the node.
    Plugin(String),
    /// The named volume was created with options, but not on this node.
    Volume(String),
    /// Another task has this port in host mode.
    HostPort(String),
    /// The maximum number of replicas per node is reached.
    Replicas(u32),
    /// The named resource is reserved by other tasks, or the node has too little of it.
    Insufficient(&'static str),
    /// The service uses the paths of another node, as the text says.
    Host {
        stay: String,
        hostname: String,
    },
    /// The task is bound to another node.
    NotItsNode,
}

impl FilterReason {
    pub(crate) fn occupied(volume: &VolumeBinding) -> Self {
        Self::Occupied { service: claims::claimants(volume), data: title(&volume.name) }
    }
}

/// Number of nodes rejected for each reason.
pub(crate) type Reasons = BTreeMap<FilterReason, usize>;

/// Returns whether the node's kernel supports the networks of the service.
pub(crate) fn carries_networks(state: &State, service: &Service, node: &Node) -> bool {
    let mut networks =
        service.spec.networks.iter().filter_map(|usage| state.network(usage.network));
    !node.description.no_ipv6 || !networks.any(|network| network.has_ipv6())
}

/// Returns whether the service's image exists for the node's platform, and its placement allows that.
pub(crate) fn runs_image(service: &Service, node: &Node) -> bool {
    let (spec, node) = (&service.spec, &node.description);
    spec.container.image_pin.as_ref().is_none_or(|pin| pin.runs_on(node))
        && spec.placement.allows_platform([&node.os, &node.architecture].map(String::as_str))
}

/// Returns a network or volume driver that the task needs and the node lacks. Running tasks are not
/// checked, because a plugin may be away for a moment.
fn missing_plugin<'a>(state: &'a State, task: &'a Task, node: &Node) -> Option<&'a str> {
    let networks = task.networks.iter().filter_map(|usage| {
        Some((NodePlugin::NETWORK, state.network(usage.network)?.spec.plugin.as_deref()?))
    });
    let volumes = task.container.mounts.iter().filter_map(|mount| match mount {
        Mount::Volume { driver, .. } if !driver.is_empty() => {
            Some((NodePlugin::VOLUME, driver.as_str()))
        }
        Mount::Volume { .. } => {
            Some((NodePlugin::VOLUME, crate::volumes::kinds::plugin_of(state, mount, node)?))
        }
        Mount::Bind { .. } | Mount::Tmpfs { .. } => None,
    });
    let has = |kind, name| node.description.plugins.iter().any(|plugin| plugin.is(kind, name));
    networks.chain(volumes).find(|&(kind, name)| !has(kind, name)).map(|(_, name)| name)
}

pub(crate) fn check(
    state: &State,
    service: &Service,
    task: &Task,
    node: &Node,
) -> Result<(), FilterReason> {
    if let Slot::Node(bound) = task.slot
        && bound != node.id
    {
        return Err(FilterReason::NotItsNode);
    }
    if let Some(binding) = hosts::excluding(state, service, node.id) {
        return Err(FilterReason::Host {
            stay: hosts::notices::stay(state, binding),
            hostname: hosts::notices::hostname(state, binding).to_owned(),
        });
    }
    match node.spec.availability {
        Availability::Active => {}
        Availability::Pause => return Err(FilterReason::Unavailable("paused")),
        Availability::Drain => return Err(FilterReason::Unavailable("drained")),
    }
    match node.state {
        NodeState::Ready => {}
        NodeState::Unknown | NodeState::Silent | NodeState::Down => {
            return Err(FilterReason::OutOfTouch);
        }
    }
    let placement = &service.spec.placement;
    if let Some(broken) = placement.constraints.iter().find(|c| !c.allows(node)) {
        return Err(FilterReason::Constraint(broken.to_string()));
    }
    if !node.description.health.start_error.is_empty() {
        return Err(FilterReason::CannotStart(node.description.health.start_error.clone()));
    }
    if let Some(conflict) = affinity::conflict(state, service, task.slot, node.id) {
        return Err(FilterReason::Affinity(conflict));
    }
    if !runs_image(service, node) {
        return Err(FilterReason::Platform);
    }
    if !carries_networks(state, service, node) {
        return Err(FilterReason::NoIpv6);
    }
    if let Some(network) = super::plain::obstacle(state, service, task, node) {
        let (network, is_ingress) = (network.spec.name.clone(), network.spec.ingress);
        return Err(FilterReason::Closed { network, is_ingress });
    }
    if let Some(plugin) = missing_plugin(state, task, node) {
        return Err(FilterReason::Plugin(plugin.to_owned()));
    }
    if let Some(port) = super::ingress::occupied_port(state, task, node.id) {
        return Err(FilterReason::HostPort(port.to_string()));
    }
    let most = placement.max_replicas_per_node;
    if most > 0 && other_slots(state, task, node) >= most as usize {
        return Err(FilterReason::Replicas(most));
    }
    if affinity::awaits_stop(state, service, task.slot, node.id) {
        return Err(FilterReason::Releasing);
    }
    check_room(state, task, node)
}

/// Returns whether the node would run more than the maximum of replicas while the task and its
/// predecessor overlap. Without this last resort, such an update could never begin.
pub(crate) fn overlap_exceeds_replicas(
    state: &State,
    service: &Service,
    task: &Task,
    node: &Node,
) -> bool {
    let most = service.spec.placement.max_replicas_per_node as usize;
    !task.held && most > 0 && other_slots(state, task, node) + 1 >= most
}

/// Returns the number of the service's other slots that have a live task on the node.
fn other_slots(state: &State, task: &Task, node: &Node) -> usize {
    let others = state.tasks_on(node.id).filter(|other| {
        other.service == task.service && other.slot != task.slot && other.is_live()
    });
    others.map(|other| other.slot).collect::<BTreeSet<_>>().len()
}

/// Checks that the node has room for the task beside the reservations of its other tasks.
fn check_room(state: &State, task: &Task, node: &Node) -> Result<(), FilterReason> {
    if task.reservations == Reservations::default() {
        return Ok(());
    }
    let lacking = |counts: fn(&Task) -> bool| {
        let others = state.tasks_on(node.id).map(|other| &**other).filter(|other| counts(other));
        let tasks: Vec<_> = others.chain([task]).collect();
        let exceeds = |limit, amount: fn(&Reservations) -> u64| {
            amount(&task.reservations) > 0 && reserved(&tasks, amount) > limit
        };
        let memory = exceeds(node.description.memory, |it| it.memory).then_some("memory");
        memory.or(exceeds(node.description.nano_cpus, |it| it.nano_cpus).then_some("CPUs"))
    };
    if lacking(|other| !other.status.state.is_final()).is_none() {
        return Ok(());
    }
    Err(lacking(Task::is_live).map_or(FilterReason::Releasing, FilterReason::Insufficient))
}

/// Returns the most that the tasks need at one time. A held task starts only when the others of its
/// slot have ended.
fn reserved(tasks: &[&Task], amount: fn(&Reservations) -> u64) -> u64 {
    let mut slots = BTreeMap::<_, [u64; 2]>::new();
    for task in tasks {
        let sum = &mut slots.entry((task.service, task.slot)).or_default()[usize::from(task.held)];
        *sum = sum.saturating_add(amount(&task.reservations));
    }
    slots.into_values().fold(0, |all, [started, held]| all.saturating_add(started.max(held)))
}

/// Returns why the node with a task's volume does not take the task, and a hint.
pub(crate) fn explain_home(
    state: &State,
    service: &Service,
    node: &Node,
    volume: &str,
    reason: FilterReason,
) -> (String, String) {
    let name = &node.description.hostname;
    let data = title(volume);
    let move_to = |target: &str| how_to_move(state, &service.spec.name, volume, target);
    let or = |way: String| match node.description.volumes.defined.contains(volume) {
        true => defined::HINT.to_owned(),
        false => way,
    };
    let (why, hint) = match &reason {
        FilterReason::OutOfTouch => {
            let how = if node.state == NodeState::Down { "down" } else { "unreachable" };
            let back =
                if node.left { format!("let {name} join again") } else { format!("start {name}") };
            let or = or(without_node(volume));
            (format!("is {how}"), format!("{back}; {or}"))
        }
        FilterReason::Unavailable(how) => {
            (format!("is {how}"), format!("weft node update --availability active {name}"))
        }
        FilterReason::Constraint(constraint) => {
            let or = or(format!("or move the data: {}", move_to("NODE")));
            let hint = format!("correct the labels of the node, or change the constraint; {or}");
            (format!("does not satisfy {constraint}"), hint)
        }
        FilterReason::Host { stay, hostname } => {
            let hint = or(format!("bring the volume to that node: {}", move_to(hostname)));
            return (format!("{data} is on {name}, but the service {stay}"), hint);
        }
        _ => {
            let reasons = Reasons::from([(reason, 1)]);
            let reason = format!("{}: {data} is on {name}", explain(&reasons));
            return (reason, hint(&reasons, false).to_owned());
        }
    };
    (format!("{data} is on {name}, which {why}"), hint)
}

/// Formats the reasons with their number of nodes: `no suitable node (2 nodes drained; 1 node
/// unreachable)`.
pub(crate) fn explain(reasons: &Reasons) -> String {
    let parts: Vec<_> = reasons
        .iter()
        .map(|(reason, count)| {
            let nodes = if *count == 1 { "1 node".to_owned() } else { format!("{count} nodes") };
            match reason {
                FilterReason::Releasing => format!("waiting for tasks to stop on {nodes}"),
                FilterReason::Insufficient(what) => {
                    format!("insufficient resources on {nodes}: {what}")
                }
                FilterReason::OutOfTouch => format!("{nodes} unreachable"),
                FilterReason::CannotStart(why) => format!("{nodes} cannot start tasks: {why}"),
                FilterReason::Unavailable(how) => format!("{nodes} {how}"),
                FilterReason::Constraint(constraint) => {
                    format!("scheduling constraint {constraint} not satisfied on {nodes}")
                }
                FilterReason::Occupied { service, data } => {
                    format!("{data} belongs to {service} on {nodes}")
                }
                FilterReason::Affinity(conflict) => conflict.explain(&nodes),
                FilterReason::Platform => format!("unsupported platform on {nodes}"),
                FilterReason::Plugin(name) => format!("missing plugin on {nodes}: {name}"),
FilterReason::Volume(name) => format!("volume {name} is not defined on {nodes}"),
                FilterReason::HostPort(port) => {
                    format!("host-mode port {port} already in use on {nodes}")
                }
                FilterReason::NoIpv6 => format!("no IPv6 in the kernel of {nodes}"),
                FilterReason::Closed { network, .. } => {
                    format!("unencrypted network {network} does not reach {nodes} behind NAT or a firewall")
                }
                FilterReason::Replicas(most) => {
                    format!("max replicas per node ({most}) reached on {nodes}")
                }
                FilterReason::Host { stay, .. } => format!("the service {stay}"),
                FilterReason::NotItsNode => String::new(),
            }
        })
        .collect();
    if parts.is_empty() {
        "no suitable node (there are no nodes)".to_owned()
    } else {
        format!("no suitable node ({})", parts.join("; "))
    }
}

/// Returns a hint for the first of the reasons; empty if it passes by itself. A constraint comes
/// last, because it excludes nodes on purpose. `overlaps` says whether the task has to start beside
/// the one that it replaces.
pub(crate) fn hint(reasons: &Reasons, overlaps: bool) -> &'static str {
    match reasons.keys().min_by_key(|reason| {
        matches!(reason, FilterReason::Affinity(_) | FilterReason::Constraint(_))
    }) {
        Some(FilterReason::Releasing) => "",
        Some(FilterReason::Insufficient(_)) if overlaps => {
            "use --update-order stop-first, lower --reserve-memory or --reserve-cpu, or add nodes"
        }
        Some(FilterReason::Insufficient(_)) => {
            "lower --reserve-memory or --reserve-cpu, scale down, or add nodes"
        }
        Some(FilterReason::OutOfTouch) => "weft node ls: start the daemon on nodes that are down",
        Some(FilterReason::CannotStart(_)) => "repair the disk of the node that weft top names",
        Some(FilterReason::Unavailable(_)) => "weft node update --availability active NODE",
        Some(FilterReason::Constraint(text)) if text.replace(' ', "") == "node.role==worker" => {
            "add a worker; or for a user's service: weft user update NAME --managers, and deploy again"
        }
        Some(FilterReason::Constraint(_)) => "weft node update --label-add KEY=VALUE NODE",
        Some(FilterReason::Occupied { .. }) => {
            "correct the labels of the nodes, or the constraints; or give that data up: weft volume \
             forget --service SERVICE VOLUME"
        }
        Some(FilterReason::Affinity(conflict)) => conflict.hint(),
        Some(FilterReason::Platform) => "use an image for the architecture of the nodes",
        Some(FilterReason::Plugin(_)) => "start the plugin on the nodes: weft plugin install NAME",
        Some(FilterReason::Volume(_)) => defined::HINT,
        Some(FilterReason::HostPort(_)) => "scale down, add nodes, or publish with mode=ingress",
        Some(FilterReason::NoIpv6) => {
            "boot the node without ipv6.disable=1, or use a network without IPv6"
        }
        Some(FilterReason::Closed { is_ingress, .. }) => super::plain::hint(*is_ingress),
        Some(FilterReason::Replicas(_)) => {
            "scale down, add nodes, or raise --replicas-max-per-node"
        }
        Some(FilterReason::Host { .. }) => hosts::notices::HINT,
        Some(FilterReason::NotItsNode) | None => "add a node: weft cluster join-token worker",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_is_about_the_nodes_that_satisfy_the_constraints() {
        let mut reasons = BTreeMap::from([(FilterReason::Constraint("a==b".to_owned()), 2)]);
        assert!(hint(&reasons, true).contains("--label-add"));
        reasons.insert(FilterReason::Insufficient("CPUs"), 1);
        assert!(hint(&reasons, false).starts_with("lower --reserve-memory"));
        assert!(hint(&reasons, true).contains("stop-first"));
    }
}
