//! Keeps tasks on the nodes that have the data of their volumes.
#![expect(dead_code, reason = "the scheduler does not ask yet")]

use std::{collections::BTreeSet, sync::Arc};

use weft_model::{
    Command, Desired, NodeId, Service, State, Task, TaskId,
    object::{NodeState, Slot, VolumeBinding, VolumeMark, VolumeStage},
    spec::Mount,
};

use super::draft::Draft;
use crate::volumes::{
    BINDINGS, Use, copies, has_started, needs_binding, node_name, used_by_any_on, used_on, uses,
};

/// The nodes on which a task finds its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Home {
    Anywhere,
    Node { node: NodeId, volume: String },
    Nowhere { reason: String, hint: String },
}

/// Returns where a task of the service's current spec may run in this slot.
pub(super) fn home(state: &State, service: &Service, slot: Slot) -> Home {
    let container = &service.spec.container;
    if let Some(driver) = container.mounts.iter().find_map(Mount::missing_driver) {
        return Home::Nowhere {
            reason: format!("missing plugin: no node has the volume driver {driver}"),
            hint: "use the driver local; its options can mount NFS or another file system".into(),
        };
    }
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
                            "copy {volume} to {first}, then: weft volume bind {volume} {first}; or \
                             give up its data: weft volume forget {volume}"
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
    if let Some(binding) = state.binding(name) {
        return on_member(state, name, binding.node, &binding.hostname);
    }
    if !needs_binding(state, service, usage) {
        return Home::Anywhere;
    }
    let mut nodes = used_on(state, service, Some(slot), name);
    if nodes.is_empty() || !usage.is_sole {
        nodes = used_by_any_on(state, name);
    }
    if nodes.is_empty() {
        nodes = copies(state, name);
    }
    // A constraint is the user's choice among several copies.
    let allowed = |id: &&NodeId| {
        let constraints = &service.spec.placement.constraints;
        state.node(**id).is_some_and(|node| constraints.iter().all(|it| it.allows(node)))
    };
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
pub(super) fn is_exclusive(state: &State, service: &Service, slot: Slot) -> bool {
    uses(state, service, &service.spec.container, slot).iter().any(|usage| {
        usage.writes
            && (state.binding(&usage.name).is_some() || needs_binding(state, service, usage))
    })
}

/// Binds the volumes of a task to the node that it is about to be assigned to.
pub(super) fn bind(draft: &mut Draft, task: &Task, node: NodeId) {
    let Some(service) = draft.state().service(task.service).cloned() else { return };
    for usage in uses(draft.state(), &service, &task.container, task.slot) {
        let state = draft.state();
        let (mark, mut markers) = match state.binding(&usage.name) {
            Some(binding) if binding.node == node && binding.mark.stage != VolumeStage::Marked => {
                (binding.mark, binding.markers.clone())
            }
            // While tasks use copies on other nodes, a binding would take those from them.
            None if state.supports(BINDINGS)
                && needs_binding(state, &service, &usage)
                && used_by_any_on(state, &usage.name).iter().all(|other| *other == node) =>
            {
                (state.new_mark(VolumeStage::Reserved), BTreeSet::new())
            }
            Some(_) | None => continue,
        };
        markers.retain(|marker| state.task(*marker).is_some());
        markers.insert(task.id);
        draft.decide(Command::BindVolume { name: usage.name, node, mark, markers });
    }
}

/// Updates the bindings from what the nodes have reported, and binds the volumes that are in use
/// without a binding: after an upgrade, or when a service is scaled down to one replica.
pub(super) fn run(draft: &mut Draft) {
    let unsettled = draft.state().bindings().filter(|it| {
        it.mark.stage != VolumeStage::Marked
            || (draft.scope.is_none() && is_mounted(draft.state(), it))
    });
    for binding in unsettled.cloned().collect::<Vec<_>>() {
        settle(draft, &binding);
    }
    let mut services = draft.services();
    services.retain(|service| !service.spec.container.mounts.is_empty());
    if !services.is_empty() && draft.state().supports(BINDINGS) {
        services.iter().for_each(|service| adopt(draft, service));
    }
}

/// Returns whether the node has reported that the volume's files are not on its disk.
fn is_mounted(state: &State, binding: &VolumeBinding) -> bool {
    state
        .node(binding.node)
        .is_some_and(|it| it.description.volumes.mounted.contains(&binding.name))
}

fn settle(draft: &mut Draft, binding: &VolumeBinding) {
    let (state, name, node) = (draft.state(), binding.name.clone(), binding.node);
    let on_node = |id: &TaskId| state.task(*id).filter(|task| task.node == Some(node));
    let markers: Vec<Arc<Task>> = binding.markers.iter().filter_map(on_node).cloned().collect();
    let may_start = state.node(node).is_some_and(|node| node.state != NodeState::Down)
        && markers.iter().any(|task| !task.status.state.is_final());
    if is_mounted(state, binding) {
        draft.decide(Command::UnbindVolume { name, forget: BTreeSet::new() });
    } else if markers.iter().any(|task| has_started(task)) {
        let mark = VolumeMark { stage: VolumeStage::Marked, ..binding.mark };
        draft.decide(Command::BindVolume { name, node, mark, markers: BTreeSet::new() });
    } else if binding.mark.stage == VolumeStage::Reserved && !may_start {
        // A node that returns must not start them beside their successors.
        for task in markers.iter().filter(|task| task.is_live()) {
            draft.decide(Command::Stop { task: task.id, desired: Desired::Shutdown });
        }
        draft.decide(Command::UnbindVolume { name, forget: BTreeSet::new() });
    }
}

fn adopt(draft: &mut Draft, service: &Service) {
    for slot in (1..=service.spec.mode.replicas().unwrap_or(0)).map(Slot::Replica) {
        for usage in uses(draft.state(), service, &service.spec.container, slot) {
            let (state, name) = (draft.state(), usage.name);
            if !usage.is_sole
                || state.binding(&name).is_some()
                || used_on(state, service, Some(slot), &name).is_empty()
            {
                continue;
            }
            if let [node] = Vec::from_iter(used_by_any_on(state, &name))[..] {
                let mark = state.new_mark(VolumeStage::Adopted);
                draft.decide(Command::BindVolume { name, node, mark, markers: BTreeSet::new() });
            }
        }
    }
}
