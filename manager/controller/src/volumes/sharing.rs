//! Services that mount the same name. They share one volume if their constraints let them meet on a
//! node; otherwise each has its own, as the members of a replicated database do.

use weft_model::{NodeId, Service, State, Task};

use super::{all_uses, candidates, needs_binding, used_on, uses};
use crate::constraints::allows;

/// Returns the services with constraints that mount a volume.
fn constrained_users<'a>(state: &'a State, name: &'a str) -> impl Iterator<Item = &'a Service> {
    candidates(state, name).filter(move |service| {
        !service.spec.placement.constraints.is_empty()
            && all_uses(state, service).any(|(_, usage)| usage.name == name)
    })
}

/// Returns whether `service` has nodes to run on, and `other` may run on none of them.
fn is_apart(state: &State, service: &Service, other: &Service) -> bool {
    let mut nodes = state.nodes().filter(|node| allows(service, node)).peekable();
    nodes.peek().is_some() && nodes.all(|node| !allows(other, node))
}

/// Returns the service that the volume on a node belongs to, if `service` does not share it.
pub(crate) fn other_owner<'a>(
    state: &'a State,
    service: &Service,
    name: &'a str,
    node: NodeId,
) -> Option<&'a Service> {
    let node = state.node(node).filter(|node| !allows(service, node))?;
    // A new constraint must not part a service from its data.
    if used_on(state, service, None, name).contains(&node.id) || state.move_of(name).is_some() {
        return None;
    }
    constrained_users(state, name).find(|it| allows(it, node) && is_apart(state, service, it))
}

/// Returns a service that has another volume of this name than `service`.
pub(super) fn namesake<'a>(
    state: &'a State,
    service: &Service,
    name: &'a str,
) -> Option<&'a Service> {
    let used = used_on(state, service, None, name);
    constrained_users(state, name).find(|other| {
        is_apart(state, service, other)
            && is_apart(state, other, service)
            && used.iter().filter_map(|id| state.node(*id)).all(|node| !allows(other, node))
    })
}

/// Returns whether the volume on a node is only one of several of its name, which cannot be bound.
pub(crate) fn is_one_of_several(state: &State, name: &str, node: NodeId) -> bool {
    constrained_users(state, name).any(|service| other_owner(state, service, name, node).is_some())
}

/// Returns the services with constraints that must follow a task to the node of its new volumes.
pub(crate) fn followers(state: &State, service: &Service, task: &Task) -> Vec<Service> {
    let mut all = uses(state, service, &task.container, task.slot);
    all.retain(|usage| needs_binding(state, service, usage));
    let users = all.iter().flat_map(|usage| constrained_users(state, &usage.name));
    users.filter(|it| it.id != service.id && !is_apart(state, service, it)).cloned().collect()
}
