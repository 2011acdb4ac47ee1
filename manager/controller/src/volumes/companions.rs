//! The services that must meet a new task on its node, because they have volumes in common.

use std::collections::BTreeSet;

use weft_model::{NodeId, Service, State, Task, object::Slot};

use super::{all_uses, candidates, claims, needs_binding, uses};
use crate::constraints::are_apart;

/// Returns the services with constraints that must follow a task to the node of its new volumes.
pub(crate) fn followers<'a>(state: &'a State, service: &Service, task: &Task) -> Vec<&'a Service> {
    let mut all = uses(state, service, &task.container, task.slot);
    all.retain(|usage| !usage.is_path() && needs_binding(state, service, usage));
    let mounts_one = |other: &Service| {
        all_uses(state, other).any(|(_, theirs)| all.iter().any(|own| own.name == theirs.name))
    };
    let others = state.services().take_while(|_| !all.is_empty()).map(|other| &**other);
    let constrained =
        others.filter(|it| it.id != service.id && !it.spec.placement.constraints.is_empty());
    constrained.filter(|it| mounts_one(it) && !are_apart(state, &service.spec, &it.spec)).collect()
}

/// Returns the node with a volume of a service that must meet this one, through a chain of common
/// volumes or network namespaces. If a mounts x and b mounts y, c could not mount both otherwise.
pub(crate) fn node(state: &State, service: &Service) -> Option<NodeId> {
    let mut open = vec![service];
    let mut seen = BTreeSet::from([service.id]);
    while let Some(member) = open.pop() {
        let slot = Slot::Replica(1);
        let mut all = uses(state, member, &member.spec.container, slot);
        // Volumes for each slot are meant to be spread.
        all.retain(|it| (it.is_shared && !it.is_path()) || member.spec.mode.replicas() == Some(1));
        if let Some(volume) = all.iter().find_map(|it| claims::volume_of(state, member, slot, it)) {
            return Some(volume.node);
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
