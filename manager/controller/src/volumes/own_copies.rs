//! The copies of one name that belong to different services. A command about one of them must leave
//! the others alone.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::{Node, NodeId, Service, State};

use super::{apart, copies, sharing::constrained_writers, used_on};
use crate::constraints::{allows, is_apart};

/// Returns the nodes on which a service has a volume apart from another one, with that service.
pub fn all<'a>(state: &'a State, name: &'a str) -> BTreeMap<NodeId, &'a Service> {
    let writers = Vec::from_iter(constrained_writers(state, name));
    let mut owners = BTreeMap::new();
    if writers.len() < 2 {
        return owners;
    }
    let places = Vec::from_iter(writers.iter().map(|writer| nodes_of(state, writer, name)));
    for (owner, nodes) in writers.iter().zip(&places) {
        let is_separate = |other: &Service| {
            is_apart(state, &owner.spec, &other.spec)
                || is_apart(state, &other.spec, &owner.spec)
                || apart::contested(state, &owner.spec, &other.spec).is_some()
        };
        for node in nodes {
            let mut others = writers.iter().zip(&places);
            if others.any(|(other, theirs)| !theirs.contains(node) && is_separate(other)) {
                owners.insert(*node, *owner);
            }
        }
    }
    owners
}

/// Returns the nodes whose copies belong to other services than the one on `node`.
pub(super) fn of_others(state: &State, name: &str, node: NodeId) -> BTreeSet<NodeId> {
    let owners = all(state, name);
    let own = owners.get(&node).map(|owner| owner.id);
    owners.into_iter().filter(|(_, owner)| Some(owner.id) != own).map(|(id, _)| id).collect()
}

/// Returns the nodes with the copy of a service. One without replicas has no tasks to show them.
fn nodes_of(state: &State, service: &Service, name: &str) -> BTreeSet<NodeId> {
    if service.spec.mode.replicas() != Some(0) {
        return used_on(state, service, None, name);
    }
    let is_allowed = |id: &NodeId| state.node(*id).is_some_and(|node| allows(service, node));
    copies(state, name).into_iter().filter(is_allowed).collect()
}

/// Returns the copies among `known` that stay in use, each with its service, if the volume is bound to
/// `target` or, without one, is forgotten. That is so if the command is about another service: one
/// that may run on the target, or one whose copy is lost.
pub fn spared<'a>(
    state: &'a State,
    name: &'a str,
    known: &BTreeSet<NodeId>,
    target: Option<&Node>,
) -> BTreeMap<NodeId, &'a Service> {
    let is_for_target = |service: &Service| target.is_some_and(|node| allows(service, node));
    let is_member = |id: &NodeId| state.node(*id).is_some();
    let is_in_touch = |id: &NodeId| state.node(*id).is_some_and(|node| node.in_touch());
    let mut owners = all(state, name);
    owners.retain(|node, _| known.contains(node));
    if constrained_writers(state, name).any(is_for_target) {
        owners.retain(|_, owner| !is_for_target(owner));
    } else if target.is_some() && homeless(state, name).count() > 1 {
        // Nothing tells for which of them the new copy is.
    } else if !known.iter().all(is_member) {
        // Another node may only be rebooting.
        owners.retain(|node, _| is_member(node));
    } else if !known.iter().all(is_in_touch) {
        owners.retain(|node, _| is_in_touch(node));
    } else {
        owners.clear();
    }
    owners
}

/// Returns the services whose own copy is on a node that is away, or that they may no longer use.
fn homeless<'a>(state: &'a State, name: &'a str) -> impl Iterator<Item = &'a Service> {
    all(state, name).into_iter().filter_map(|(id, owner)| {
        let is_usable = state.node(id).is_some_and(|node| node.in_touch() && allows(owner, node));
        (!is_usable).then_some(owner)
    })
}

/// Returns the nodes on which a service could run if its own copy were there.
pub fn awaited_on<'a>(state: &'a State, name: &'a str) -> Vec<&'a Node> {
    let owners = all(state, name);
    let waiting = Vec::from_iter(homeless(state, name));
    let free = state.nodes().map(|node| &**node).filter(|node| !owners.contains_key(&node.id));
    free.filter(|node| waiting.iter().any(|service| allows(service, node))).collect()
}

/// Returns why the name alone does not tell which copy is to be restored.
pub fn ambiguity(state: &State, name: &str) -> Option<String> {
    let owners = all(state, name);
    let names = BTreeSet::from_iter(owners.values().map(|owner| owner.spec.name.as_str()));
    (names.len() > 1)
        .then(|| format!("{} each have a volume of that name", Vec::from_iter(names).join(", ")))
}

/// Returns a service that writes a volume, and whose constraints allow only this node.
pub fn pinned_writer<'a>(state: &'a State, name: &'a str, node: NodeId) -> Option<&'a Service> {
    constrained_writers(state, name).find(|service| {
        state.nodes().filter(|other| allows(service, other)).map(|other| other.id).eq([node])
    })
}
