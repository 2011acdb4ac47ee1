//! The nodes on which the task of a slot may run.

use weft_model::{
    NodeId, Service, State,
    object::{Slot, VolumeBinding, VolumeStage},
};

use super::sharing::other_owner;
use super::{BINDINGS, Use, copies, needs_binding, node_name, used_by_any_on, used_on, uses};
use crate::constraints::allows;

/// The nodes on which a task finds its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Home {
    Anywhere,
    Node { node: NodeId, volume: String },
    Nowhere { reason: String, hint: String },
}

/// Returns where a task of the service's current spec may run in this slot.
pub fn home(state: &State, service: &Service, slot: Slot) -> Home {
    let container = &service.spec.container;
    let mut found = Home::Anywhere;
    for usage in uses(state, service, container, slot) {
        match (&found, home_of(state, service, slot, &usage)) {
            (_, Home::Anywhere) => {}
            (Home::Node { node: first, volume: one }, Home::Node { node, volume }) => {
                if *first != node {
                    let (first, second) = (node_name(state, *first), node_name(state, node));
                    return Home::Nowhere {
                        reason: format!("volume {one} is on {first}, but {volume} is on {second}"),
                        hint: format!(
                            "weft volume move {volume} {first}; or give up its data: weft volume \
                             forget {volume}"
                        ),
                    };
                }
            }
            (_, nowhere @ Home::Nowhere { .. }) => return nowhere,
            (_, node @ Home::Node { .. }) => found = node,
        }
    }
    found
}

fn home_of(state: &State, service: &Service, slot: Slot, usage: &Use) -> Home {
    let name = &usage.name;
    if let Some(moving) = state.move_of(name).filter(|it| it.stage.excludes_tasks()) {
        let reason = format!("volume {name} is moving to {}", node_name(state, moving.spec.target));
        return Home::Nowhere { reason, hint: String::new() };
    }
    let is_own = |node: &NodeId| other_owner(state, service, name, *node).is_none();
    if let Some(binding) = state.binding(name).filter(|binding| is_own(&binding.node)) {
        let bound = || on_member(state, name, binding.node, &binding.hostname);
        return superseded(state, binding).unwrap_or_else(bound);
    }
    if !needs_binding(state, service, usage) {
        return Home::Anywhere;
    }
    let mut nodes = used_on(state, service, Some(slot), name);
    if nodes.is_empty() || !usage.is_sole {
        nodes = used_by_any_on(state, name).into_iter().filter(is_own).collect();
    }
    if nodes.is_empty() {
        nodes = copies(state, name).into_iter().filter(is_own).collect();
    }
    // A constraint is the user's choice among several copies.
    let allowed = |id: &&NodeId| state.node(**id).is_some_and(|node| allows(service, node));
    let chosen: Vec<_> = nodes.iter().filter(allowed).collect();
    match (&Vec::from_iter(&nodes)[..], &chosen[..]) {
        ([], _) => Home::Anywhere,
        ([node], _) | (_, [node]) => on_member(state, name, **node, &node.short()),
        // Neither a reader nor one of several replicas prefers any copy.
        _ if !usage.is_sole || !usage.writes => Home::Anywhere,
        _ => {
            let mut names: Vec<_> = nodes.iter().map(|node| node_name(state, *node)).collect();
            names.sort();
            Home::Nowhere {
                reason: format!("volume {name} has data on several nodes: {}", names.join(", ")),
                hint: match state.supports(BINDINGS) {
                    true => format!("choose one: weft volume bind {name} NODE"),
                    false => "choose one with --constraint-add node.hostname==NODE".to_owned(),
                },
            }
        }
    }
}

/// Refuses a binding that is older than a copy of the volume, as after the restore of a backup.
pub fn superseded(state: &State, binding: &VolumeBinding) -> Option<Home> {
    let (name, mark) = (&binding.name, binding.mark);
    let newer = state.nodes().find(|node| {
        let generation = node.description.volumes.filled.get(name);
        generation.is_some_and(|generation| *generation > mark.generation)
            && mark.stage != VolumeStage::Reserved
            && node.id != binding.node
            && !state.is_forgotten(name, node.id)
    })?;
    let (bound, newer) = (&binding.hostname, &newer.description.hostname);
    Some(Home::Nowhere {
        reason: format!("volume {name} is bound to {bound}, but {newer} has a newer copy"),
        hint: format!("choose one: weft volume bind {name} NODE"),
    })
}

fn on_member(state: &State, volume: &str, node: NodeId, hostname: &str) -> Home {
    if state.node(node).is_some() {
        return Home::Node { node, volume: volume.to_owned() };
    }
    Home::Nowhere {
        reason: format!("volume {volume} is on {hostname}, which was removed from the cluster"),
        hint: match state.supports(BINDINGS) {
            true => format!(
                "if a node has the data: weft volume bind {volume} NODE; to start without it: \
                 weft volume forget {volume}"
            ),
            false => "to start without the data, scale the service to 0 and back".to_owned(),
        },
    }
}

/// Returns whether the task of a slot writes a volume that is bound or will be, so that two tasks of
/// the slot must never run at once.
pub fn is_exclusive(state: &State, service: &Service, slot: Slot) -> bool {
    uses(state, service, &service.spec.container, slot).iter().any(|usage| {
        usage.writes
            && (state.binding(&usage.name).is_some() || needs_binding(state, service, usage))
    })
}
