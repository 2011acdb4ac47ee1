//! Volumes that were created with options on some nodes, and that a service mounts by name alone.
//! Any other node would give the task an empty volume of that name.

use std::collections::BTreeSet;

use weft_model::{Node, NodeId, Service, State, object::Slot};

use super::{last_started, local_mounts};
use crate::{constraints::allows, templates};

/// Returns such volumes of a slot, each with the nodes on which its task finds the data.
pub(crate) fn places(
    state: &State,
    service: &Service,
    slot: Slot,
) -> Vec<(String, BTreeSet<NodeId>)> {
    let Slot::Replica(number) = slot else { return Vec::new() };
    let of_mount = |(template, ..): (&str, _, _)| {
        let name = templates::in_slot(template, service, number)?;
        let digest = |node: &Node| {
            let volumes = &node.description.volumes;
            volumes.mounted.get(&name).copied().filter(|_| volumes.defined.contains(&name))
        };
        let mut nodes: Vec<_> = state.nodes().filter(|node| digest(node).is_some()).collect();
        if nodes.is_empty() || state.is_bound(&name) {
            return None;
        }
        let last = last_started(state, service, slot)
            .filter(|task| local_mounts(&task.container).any(|(same, ..)| same == template));
        match last.and_then(|task| state.node(task.node?)) {
            // The same options name another directory on each node.
            Some(last) if last.description.volumes.on_disk.contains(&name) => nodes = vec![last],
            Some(last) if digest(last).is_some() => nodes.retain(|it| digest(it) == digest(last)),
            Some(last) if last.description.volumes.filled.contains_key(&name) => nodes = vec![last],
            // The constraints ask for a volume of its own.
            _ if !nodes.iter().any(|node| allows(service, node)) => return None,
            _ => {}
        }
        Some((name, nodes.iter().map(|node| node.id).collect()))
    };
    local_mounts(&service.spec.container).filter_map(of_mount).collect()
}

/// Returns a volume of [`places`] that a node lacks.
pub(crate) fn missing(places: &[(String, BTreeSet<NodeId>)], node: NodeId) -> Option<String> {
    places.iter().find(|(_, nodes)| !nodes.contains(&node)).map(|(name, _)| name.clone())
}

pub(crate) const HINT: &str =
    "if other nodes reach the same data, run `weft volume create` there with the same options";
