//! Constraints on the properties of nodes. Those on other services are in [`crate::affinity`].

use weft_model::{Node, Service, State, spec::ServiceSpec, stack};

pub(crate) fn allows(service: &Service, node: &Node) -> bool {
    service.spec.placement.constraints.iter().all(|constraint| constraint.allows(node))
}

/// Returns whether each of two services has a constraint that the other lacks.
pub(crate) fn differ(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let has_own = |first: &ServiceSpec, second: &ServiceSpec| {
        first.placement.constraints.iter().any(|it| !second.placement.constraints.contains(it))
    };
    has_own(one, other) && has_own(other, one)
}

/// Returns whether two services are meant to have a volume each under one name: they are members of one
/// database, or their constraints allow no common node. It matters only before they have claims.
pub(crate) fn are_apart(state: &State, one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let are_members = !one.member_of.is_empty()
        && one.member_of == other.member_of
        && stack::name(&one.labels) == stack::name(&other.labels);
    let both = || one.placement.constraints.iter().chain(&other.placement.constraints);
    are_members
        || (differ(one, other) && !state.nodes().any(|node| both().all(|it| it.allows(node))))
}
