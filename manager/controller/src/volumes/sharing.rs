//! Services that mount the same name. They share one volume if their constraints let them meet on a
//! node; otherwise each has its own, as the members of a replicated database do.

use std::collections::BTreeSet;

use weft_model::{
    NodeId, Service, State, Task,
    object::{Slot, VolumeBinding},
    spec::ServiceSpec,
};

use super::{all_uses, apart, candidates, copies, has_started, needs_binding, used_on, uses};
use crate::constraints::{allows, covers, is_apart};

/// Returns the services with constraints that mount a volume.
fn constrained_users<'a>(state: &'a State, name: &'a str) -> impl Iterator<Item = &'a Service> {
    candidates(state, name).filter(move |service| {
        !service.spec.placement.constraints.is_empty()
            && all_uses(state, service).any(|(_, usage)| usage.name == name)
    })
}

/// Returns those of [`constrained_users`] that write the volume, without jobs.
pub(super) fn constrained_writers<'a>(
    state: &'a State,
    name: &'a str,
) -> impl Iterator<Item = &'a Service> {
    constrained_users(state, name)
        .filter(move |service| !service.spec.mode.is_job() && writes(state, service, name))
}

/// Returns whether a cluster lets `service` write the data of `other` because they run apart.
pub(super) fn may_write_apart(state: &State, service: &ServiceSpec, other: &ServiceSpec) -> bool {
    is_apart(state, service, other) && !covers(service, other)
}

/// Returns the service that the volume on a node belongs to, if `service` does not share it.
pub(super) fn other_owner<'a>(
    state: &'a State,
    service: &'a Service,
    name: &'a str,
    node: NodeId,
) -> Option<&'a Service> {
    let node = state.node(node)?;
    let counterpart = || {
        let (other, _) = apart::occupant(state, service, node.id)?;
        writes(state, other, name).then_some(other)
    };
    if allows(service, node) {
        return counterpart();
    }
    // A new constraint must not part a service from its data.
    if used_on(state, service, None, name).contains(&node.id)
        || state.move_of(name).is_some_and(|it| it.spec.services.contains(&service.id))
    {
        return None;
    }
    constrained_users(state, name)
        .find(|it| allows(it, node) && is_apart(state, &service.spec, &it.spec))
        .or_else(counterpart)
}

/// Returns whether a service uses the bound volume of a name, and not one of its own.
pub(crate) fn follows(state: &State, service: &Service, binding: &VolumeBinding) -> bool {
    let name = &binding.name;
    // A service stays with the copy that it has used beside the binding, whatever has become of the
    // constraints and services that kept it away.
    let has_own = state.tasks_of(service.id).any(|task| {
        task.node.is_some_and(|node| {
            node != binding.node
                && has_started(task)
                && (task.is_live()
                    || (task.status.since > binding.meta.updated
                        && copies(state, name).contains(&node)))
                && !state.is_forgotten(name, node)
                && super::mounts(state, service, task, name)
        })
    });
    match has_own {
        true => used_on(state, service, None, name).contains(&binding.node),
        false => other_owner(state, service, name, binding.node).is_none(),
    }
}

fn writes(state: &State, service: &Service, name: &str) -> bool {
    all_uses(state, service).any(|(_, usage)| usage.name == name && usage.writes)
}

/// Returns the service that writes a volume, if `reader` could only get an empty one of that name.
pub(super) fn unreachable_writer<'a>(
    state: &'a State,
    reader: &Service,
    name: &'a str,
) -> Option<&'a Service> {
    let writer = namesake(state, reader, name).filter(|it| writes(state, it, name))?;
    let mut having = copies(state, name).into_iter().filter_map(|id| state.node(id));
    let has_data = having.any(|node| allows(reader, node))
        || constrained_users(state, name)
            .any(|it| writes(state, it, name) && !is_apart(state, &reader.spec, &it.spec));
    (!has_data).then_some(writer)
}

/// Returns a service that has another volume of this name than `service`.
pub(super) fn namesake<'a>(
    state: &'a State,
    service: &Service,
    name: &'a str,
) -> Option<&'a Service> {
    let used = used_on(state, service, None, name);
    constrained_users(state, name).find(|other| {
        is_apart(state, &service.spec, &other.spec)
            && is_apart(state, &other.spec, &service.spec)
            && used.iter().filter_map(|id| state.node(*id)).all(|node| !allows(other, node))
    })
}

/// Returns whether the volume on a node is only one of several of its name, which cannot be bound.
pub(crate) fn is_one_of_several(state: &State, name: &str, node: NodeId) -> bool {
    constrained_writers(state, name)
        .any(|service| other_owner(state, service, name, node).is_some())
}

/// Returns the services with constraints that must follow a task to the node of its new volumes.
pub(crate) fn followers(state: &State, service: &Service, task: &Task) -> Vec<Service> {
    let mut all = uses(state, service, &task.container, task.slot);
    all.retain(|usage| needs_binding(state, service, usage));
    let users = all.iter().flat_map(|usage| constrained_users(state, &usage.name));
    users
        .filter(|it| it.id != service.id && !is_apart(state, &service.spec, &it.spec))
        .cloned()
        .collect()
}

/// Returns the node with a volume of a service that must meet this one, through a chain of common
/// volumes or network namespaces. If a mounts x and b mounts y, c could not mount both otherwise.
pub(crate) fn companions_node(state: &State, service: &Service) -> Option<NodeId> {
    let (mut open, mut seen) = (vec![service], BTreeSet::from([service.id]));
    while let Some(member) = open.pop() {
        let mut all = uses(state, member, &member.spec.container, Slot::Replica(1));
        // Volumes for each slot are meant to be spread.
        all.retain(|it| it.is_shared || member.spec.mode.replicas() == Some(1));
        if let Some(binding) = all.iter().find_map(|usage| state.binding(&usage.name)) {
            return Some(binding.node);
        }
        let is_near = member.spec.labels.contains_key(weft_model::stack::NEAR_HOST);
        let host = state
            .host_binding(&member.spec.name)
            .filter(|host| member.spec.in_project && (host.is_active || is_near));
        if let Some(node) = host.and_then(|host| state.bound_host(host)) {
            return Some(node.id);
        }
        let users = all.iter().flat_map(|usage| candidates(state, &usage.name).map(|it| it.id));
        let sidecars = state
            .services_with_affinity()
            .filter(|it| it.spec.container.network_of == member.spec.name);
        let owner = state.service_named(&member.spec.container.network_of);
        let new = users.chain(sidecars.chain(owner).map(|it| it.id)).filter(|id| seen.insert(*id));
        open.extend(new.filter_map(|id| Some(&**state.service(id)?)));
    }
    None
}
