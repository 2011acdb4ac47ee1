//! Filters for the nodes of a task, with the reasons for rejecting nodes.

use std::collections::BTreeMap;

use weft_model::{
    Node, Service, State, Task,
    object::{NodeState, Slot},
    spec::{Availability, Reservations},
};

/// Reason why a node is unsuitable for a task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FilterReason {
    /// The node has room once its stopping tasks have ended.
    Releasing,
    OutOfTouch,
    /// Paused or drained.
    Unavailable(&'static str),
    /// The constraint as written by the user.
    Constraint(String),
    /// The image is for other platforms.
    Platform,
    /// The node's kernel has no IPv6, but a network of the service needs it.
    NoIpv6,
    /// Another task has this port in host mode.
    HostPort(String),
    /// The maximum number of replicas per node is reached.
    Replicas(u32),
    /// The named resource is reserved by other tasks, or the node has too little of it.
    Insufficient(&'static str),
    /// The task is bound to another node.
    NotItsNode,
}

/// Returns whether the node's kernel supports the networks of the service.
pub(super) fn carries_networks(state: &State, service: &Service, node: &Node) -> bool {
    let mut networks =
        service.spec.networks.iter().filter_map(|usage| state.network(usage.network));
    !node.description.no_ipv6 || !networks.any(|network| network.has_ipv6())
}

/// Returns whether the service's image exists for the node's platform.
pub(super) fn runs_image(service: &Service, node: &Node) -> bool {
    service.spec.container.image_pin.as_ref().is_none_or(|pin| pin.runs_on(&node.description))
}

/// Checks one node for one task. `held` is the number of the service's tasks on the node.
pub(super) fn check(
    state: &State,
    service: &Service,
    task: &Task,
    node: &Node,
    held: usize,
) -> Result<(), FilterReason> {
    if let Slot::Node(bound) = task.slot
        && bound != node.id
    {
        return Err(FilterReason::NotItsNode);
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
    if !runs_image(service, node) {
        return Err(FilterReason::Platform);
    }
    if !carries_networks(state, service, node) {
        return Err(FilterReason::NoIpv6);
    }
    if let Some(port) = super::ingress::occupied_port(state, task, node.id) {
        return Err(FilterReason::HostPort(port.to_string()));
    }
    let most = placement.max_replicas_per_node;
    if most > 0 && held >= most as usize {
        return Err(FilterReason::Replicas(most));
    }
    check_room(state, task, node)
}

/// Checks that the node has room for the task beside the reservations of its other tasks.
fn check_room(state: &State, task: &Task, node: &Node) -> Result<(), FilterReason> {
    let wanted = task.reservations;
    if wanted == Reservations::default() {
        return Ok(());
    }
    let lacking = |counts: fn(&Task) -> bool| {
        let (mut memory, mut cpus) = (node.description.memory, node.description.nano_cpus);
        for other in state.tasks_on(node.id).filter(|other| counts(other)) {
            memory = memory.saturating_sub(other.reservations.memory);
            cpus = cpus.saturating_sub(other.reservations.nano_cpus);
        }
        (wanted.memory > memory).then_some("memory").or((wanted.nano_cpus > cpus).then_some("CPUs"))
    };
    if lacking(|other| !other.status.state.is_final()).is_none() {
        return Ok(());
    }
    Err(lacking(Task::is_live).map_or(FilterReason::Releasing, FilterReason::Insufficient))
}

/// Formats the reasons with their number of nodes: `no suitable node (2 nodes drained; 1 node
/// unreachable)`.
pub(super) fn explain(reasons: &BTreeMap<FilterReason, usize>) -> String {
    let parts: Vec<_> = reasons
        .iter()
        .filter(|(reason, _)| **reason != FilterReason::NotItsNode)
        .map(|(reason, count)| {
            let nodes = if *count == 1 { "1 node".to_owned() } else { format!("{count} nodes") };
            match reason {
                FilterReason::Releasing => format!("waiting for tasks to stop on {nodes}"),
                FilterReason::Insufficient(what) => {
                    format!("insufficient resources on {nodes}: {what}")
                }
                FilterReason::OutOfTouch => format!("{nodes} unreachable"),
                FilterReason::Unavailable(how) => format!("{nodes} {how}"),
                FilterReason::Constraint(constraint) => {
                    format!("scheduling constraint {constraint} not satisfied on {nodes}")
                }
                FilterReason::Platform => format!("unsupported platform on {nodes}"),
                FilterReason::HostPort(port) => {
                    format!("host-mode port {port} already in use on {nodes}")
                }
                FilterReason::NoIpv6 => format!("no IPv6 in the kernel of {nodes}"),
                FilterReason::Replicas(most) => {
                    format!("max replicas per node ({most}) reached on {nodes}")
                }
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
pub(super) fn hint(reasons: &BTreeMap<FilterReason, usize>, overlaps: bool) -> &'static str {
    let helpful = reasons.keys().filter(|reason| **reason != FilterReason::NotItsNode);
    match helpful.min_by_key(|reason| matches!(reason, FilterReason::Constraint(_))) {
        Some(FilterReason::Releasing) => "",
        Some(FilterReason::Insufficient(_)) if overlaps => {
            "use --update-order stop-first, lower --reserve-memory or --reserve-cpu, or add nodes"
        }
        Some(FilterReason::Insufficient(_)) => {
            "lower --reserve-memory or --reserve-cpu, scale down, or add nodes"
        }
        Some(FilterReason::OutOfTouch) => "weft node ls: start the daemon on nodes that are down",
        Some(FilterReason::Unavailable(_)) => "weft node update --availability active NODE",
        Some(FilterReason::Constraint(_)) => "weft node update --label-add KEY=VALUE NODE",
        Some(FilterReason::Platform) => "use an image for the architecture of the nodes",
        Some(FilterReason::HostPort(_)) => "scale down, add nodes, or publish with mode=ingress",
        Some(FilterReason::NoIpv6) => {
            "boot the node without ipv6.disable=1, or use a network without IPv6"
        }
        Some(FilterReason::Replicas(_)) => {
            "scale down, add nodes, or raise --replicas-max-per-node"
        }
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
