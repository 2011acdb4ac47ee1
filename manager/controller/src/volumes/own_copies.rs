//! The copies of one name that belong to different services. A command about one of them must leave
//! the others alone.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::{Node, NodeId, Service, State};

use super::{apart, sharing::constrained_writers, used_on};
use crate::constraints::{allows, is_apart};

/// Returns the nodes on which a service writes a volume apart from another one, with that service.
pub(super) fn all<'a>(state: &'a State, name: &'a str) -> BTreeMap<NodeId, &'a Service> {
    let writers = Vec::from_iter(constrained_writers(state, name));
    let mut owners = BTreeMap::new();
    for owner in &writers {
        for node in used_on(state, owner, None, name).into_iter().filter_map(|id| state.node(id)) {
            let has_another = |other: &&Service| {
                (is_apart(state, &owner.spec, &other.spec)
                    || apart::contested(state, &owner.spec, &other.spec).is_some())
                    && !used_on(state, other, None, name).contains(&node.id)
            };
            if allows(owner, node) && writers.iter().any(has_another) {
                owners.insert(node.id, *owner);
            }
        }
    }
    owners
}

/// Returns the copies among `known` that stay in use, each with its service, if the volume is bound to
/// `target` or, without one, is forgotten. That is so if the command is about another service: one
/// whose copy is lost, or one that may run on the target.
pub fn spared<'a>(
    state: &'a State,
    name: &'a str,
    known: &BTreeSet<NodeId>,
    target: Option<&Node>,
) -> BTreeMap<NodeId, &'a Service> {
    let is_in_touch = |id: &NodeId| state.node(*id).is_some_and(|node| node.in_touch());
    let is_for_target = |service: &Service| target.is_some_and(|node| allows(service, node));
    let has_target_user = constrained_writers(state, name).any(is_for_target);
    if !has_target_user && known.iter().all(is_in_touch) {
        return BTreeMap::new();
    }
    let mut owners = all(state, name);
    owners.retain(|node, owner| {
        known.contains(node) && (has_target_user || is_in_touch(node)) && !is_for_target(owner)
    });
    owners
}

/// Returns a service that writes a volume, and whose constraints allow only this node.
pub fn pinned_writer<'a>(state: &'a State, name: &'a str, node: NodeId) -> Option<&'a Service> {
    constrained_writers(state, name).find(|service| {
        state.nodes().filter(|other| allows(service, other)).map(|other| other.id).eq([node])
    })
}
