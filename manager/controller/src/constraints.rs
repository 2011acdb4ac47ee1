//! Constraints on the properties of nodes. Those on other services are in [`crate::affinity`].

use weft_model::{Node, Service, State, spec::ServiceSpec};

pub(crate) fn allows(service: &Service, node: &Node) -> bool {
    service.spec.placement.constraints.iter().all(|constraint| constraint.allows(node))
}

/// Returns whether `service` has nodes to run on, and `other` may run on none of them.
pub(crate) fn is_apart(state: &State, service: &ServiceSpec, other: &ServiceSpec) -> bool {
    let allows = |spec: &ServiceSpec, node| {
        spec.placement.constraints.iter().all(|constraint| constraint.allows(node))
    };
    let mut nodes = state.nodes().filter(|node| allows(service, node)).peekable();
    nodes.peek().is_some() && nodes.all(|node| !allows(other, node))
}

/// Returns whether `service` may run on every node that `other` can ever get. Such services are
/// apart only until `other` has a node.
pub(crate) fn covers(service: &ServiceSpec, other: &ServiceSpec) -> bool {
    let theirs = &other.placement.constraints;
    service.placement.constraints.iter().all(|constraint| theirs.contains(constraint))
}
