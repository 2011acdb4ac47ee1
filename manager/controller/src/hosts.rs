//! Keeps a service of a Compose project on the node whose paths, devices or network it uses. On
//! another node it would miss them. A constraint that names a node moves it, unless it has a claim on a
//! directory, which then decides.

mod needs;
pub mod notices;
pub mod project;

use std::collections::BTreeSet;

use weft_model::{
    Command, Node, NodeId, Service, State,
    object::{HostBinding, Slot},
    spec::Availability,
    stack,
};

use self::needs::{is_constrained, is_eligible, names_node, needs_host};
use crate::{
    constraints::allows,
    host_paths::{paths, share_data},
    volumes::{self, Home, has_started},
};

/// Returns the binding of a service, also one that does not govern it at present.
fn recorded<'a>(state: &'a State, service: &Service) -> Option<&'a HostBinding> {
    state
        .host_binding(&service.spec.name)
        .filter(|binding| stack::name(&service.spec.labels) == Some(&binding.stack))
}

/// Returns the binding that governs the new tasks of a service or one-off command.
pub(crate) fn binding<'a>(state: &'a State, service: &Service) -> Option<&'a HostBinding> {
    let parent = service.spec.container.one_off.and_then(|id| state.service(id));
    let owner = parent.map_or(service, |parent| parent);
    // A command that names another node than its service has would not see that one's data.
    let is_free = names_node(service) && names_node(owner);
    let found = recorded(state, owner).filter(|_| is_eligible(owner) && !is_free)?;
    (found.is_active || (parent.is_some() && !paths(&service.spec.container).is_empty()))
        .then_some(found)
}

/// Returns the binding that keeps a service from a node.
pub(crate) fn excluding<'a>(
    state: &'a State,
    service: &Service,
    node: NodeId,
) -> Option<&'a HostBinding> {
    let binding = binding(state, service)?;
    let owner = service.spec.container.one_off.and_then(|id| state.service(id));
    let name = &owner.map_or(service, |it| it).spec.name;
    let mut own = state.bindings_to(node).filter(|volume| volume.is_path());
    (state.bound_host(binding).is_none_or(|host| host.id != node)
        && !own.any(|it| it.is_claimed_by(name)))
    .then_some(binding)
}

/// Returns whether a service needs a node that nothing determines.
pub fn lacks_default(state: &State, service: &Service) -> bool {
    !is_constrained(service) && recorded(state, service).is_none() && can_bind(state, service)
}

/// Returns the command that brings the binding of a service in line with its spec. `default` is the
/// node for a project that has none yet.
pub fn prepare(state: &State, service: &Service, default: Option<NodeId>) -> Option<Command> {
    if !is_eligible(service) {
        return None;
    }
    let is_active = can_bind(state, service);
    let binding = match recorded(state, service) {
        // A node that was only preferred has no data of the service.
        Some(known) if is_active && !known.is_active && known.paths.is_empty() => {
            first(state, service, default).unwrap_or(HostBinding { is_active, ..known.clone() })
        }
        Some(known) if is_active && has_left(state, service, known) => {
            first(state, service, default)?
        }
        Some(known) => HostBinding { is_active, ..known.clone() },
        None if is_active => first(state, service, default)?,
        None if service.spec.labels.contains_key(stack::NEAR_HOST) => {
            HostBinding { is_active, ..first(state, service, default)? }
        }
        None => return None,
    };
    change(state, service, binding)
}

/// Returns whether a service has moved with its volumes, and has used the paths of its new node,
/// while it was no part of a project. It could not start on the former one.
fn has_left(state: &State, service: &Service, binding: &HostBinding) -> bool {
    let Home::Node { node, .. } = volumes::home(state, service, Slot::Replica(1)) else {
        return false;
    };
    state.bound_host(binding).is_none_or(|host| host.id != node)
        && used_nodes(state, service) == [node].into()
}

/// Returns the command that records the node which a task of the service is about to get.
pub(crate) fn record(state: &State, service: &Service, node: &Node) -> Option<Command> {
    if can_bind(state, service) { change(state, service, binding_to(service, node)) } else { None }
}

fn change(state: &State, service: &Service, binding: HostBinding) -> Option<Command> {
    (recorded(state, service) != Some(&binding))
        .then(|| Command::BindHost { service: service.spec.name.clone(), binding: Some(binding) })
}

fn can_bind(state: &State, service: &Service) -> bool {
    // Replicas that were spread have their own data on each node.
    let is_spread = || {
        (is_constrained(service) && service.spec.mode.replicas() > Some(1))
            || used_nodes(state, service).len() > 1
    };
    needs_host(state, service)
        && (recorded(state, service).is_some() || names_node(service) || !is_spread())
}

/// Returns the nodes on which the tasks have last used the paths of the spec.
fn used_nodes(state: &State, service: &Service) -> BTreeSet<NodeId> {
    let own = paths(&service.spec.container);
    let slots = BTreeSet::from_iter(
        state.tasks_of(service.id).filter(|task| has_started(task)).map(|task| task.slot),
    );
    slots
        .into_iter()
        .filter_map(|slot| volumes::last_started(state, service, slot))
        .filter_map(|task| {
            let node = task.node?;
            let is_used = |path: &String| own.contains_key(path) && !state.is_forgotten(path, node);
            paths(&task.container).keys().any(is_used).then_some(node)
        })
        .collect()
}

/// Chooses the node of a service that has never had one. `None` leaves that to the scheduler.
fn first(state: &State, service: &Service, default: Option<NodeId>) -> Option<HostBinding> {
    if let Some(node) = used_nodes(state, service).first().and_then(|id| state.node(*id)) {
        return Some(binding_to(service, node));
    }
    if names_node(service) {
        return state
            .nodes()
            .find(|node| allows(service, node))
            .map(|node| binding_to(service, node));
    }
    let own = paths(&service.spec.container);
    let project = || {
        let all = state.host_bindings().map(|(_, binding)| binding);
        all.filter(|binding| stack::name(&service.spec.labels) == Some(&binding.stack))
    };
    let like = |other: &HostBinding| HostBinding {
        paths: own.clone(),
        is_chosen: other.is_chosen || is_constrained(service),
        is_active: true,
        ..other.clone()
    };
    let mut sharers = project().filter(|other| share_data(&own, &other.paths));
    let usual = project().find(|other| !other.is_chosen);
    let default = default.and_then(|id| state.node(id));
    if !is_constrained(service) {
        let leader = sharers.min_by_key(|other| other.is_chosen).or(usual);
        return leader.map(like).or(default.map(|node| binding_to(service, node)));
    }
    if service.spec.placement.affinities().next().is_some() {
        return None;
    }
    if let Some(other) =
        sharers.find(|other| state.bound_host(other).is_some_and(|node| allows(service, node)))
    {
        return Some(like(other));
    }
    let node = usual.and_then(|other| state.bound_host(other)).or(default)?;
    let is_free = allows(service, node)
        && node.spec.availability == Availability::Active
        && service.spec.reservations == Default::default()
        && volumes::home(state, service, Slot::Replica(1)) == Home::Anywhere;
    is_free.then(|| binding_to(service, node))
}

fn binding_to(service: &Service, node: &Node) -> HostBinding {
    HostBinding {
        stack: stack::name(&service.spec.labels).unwrap_or_default().to_owned(),
        node: node.id,
        hostname: node.description.hostname.clone(),
        paths: paths(&service.spec.container),
        is_chosen: is_constrained(service),
        is_active: true,
    }
}
