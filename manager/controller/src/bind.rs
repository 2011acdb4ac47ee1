//! Keeps tasks on the nodes that have the data of their volumes.

use std::{collections::BTreeSet, sync::Arc};

use weft_model::{
    Command, Desired, NodeId, Service, State, Task, TaskId,
    object::{MoveStage, VolumeBinding, VolumeMark, VolumeStage},
};

use crate::volumes::sharing::is_one_of_several;
use crate::volumes::{
    Use, all_uses, forks, has_started, needs_binding, used_by_any_on, used_on, uses,
};
use crate::{draft::Draft, slots};

/// Binds the volumes of a task to the node that it is about to be assigned to.
pub(crate) fn bind(draft: &mut Draft, task: &Task, node: NodeId) {
    let Some(service) = draft.state().service(task.service).cloned() else { return };
    for usage in uses(draft.state(), &service, &task.container, task.slot) {
        let state = draft.state();
        let (mark, mut markers) = match state.binding(&usage.name) {
            Some(binding) if binding.node == node && binding.mark.stage != VolumeStage::Marked => {
                (binding.mark, binding.markers.clone())
            }
            // While tasks use copies on other nodes, a binding would take those from them.
            None if needs_binding(state, &service, &usage)
                && !is_one_of_several(state, &usage.name, node)
                && used_by_any_on(state, &usage.name).iter().all(|other| *other == node) =>
            {
                (state.new_mark(&usage.name, VolumeStage::Reserved), BTreeSet::new())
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
pub(crate) fn run(draft: &mut Draft) {
    let unsettled = draft.state().bindings().filter(|it| {
        it.mark.stage != VolumeStage::Marked
            || (draft.scope.is_none() && is_mounted(draft.state(), it))
    });
    for binding in unsettled.cloned().collect::<Vec<_>>() {
        settle(draft, &binding);
    }
    if draft.scope.is_none() {
        follow_rejoined_nodes(draft);
        catch_up(draft);
    }
    let mut services = draft.services();
    services.retain(|service| !service.spec.container.mounts.is_empty());
    for service in &services {
        adopt(draft, service);
        stop_on_outdated_copies(draft, service);
    }
}

/// Returns whether the node has reported that the volume's files are not on its disk.
fn is_mounted(state: &State, binding: &VolumeBinding) -> bool {
    state
        .node(binding.node)
        .is_some_and(|it| it.description.volumes.mounted.contains_key(&binding.name))
}

fn settle(draft: &mut Draft, binding: &VolumeBinding) {
    let (state, name, node) = (draft.state(), binding.name.clone(), binding.node);
    let on_node = |id: &TaskId| state.task(*id).filter(|task| task.node == Some(node));
    let markers: Vec<Arc<Task>> = binding.markers.iter().filter_map(on_node).cloned().collect();
    // A node that is down may have started the task, unless it was told to hold it.
    let may_start = markers
        .iter()
        .any(|task| !(task.status.state.is_final() || (task.held && slots::is_away(state, task))));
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

/// Moves bindings from removed nodes to the nodes that have those very volumes: a machine that joins
/// again has a new ID.
fn follow_rejoined_nodes(draft: &mut Draft) {
    let state = draft.state().clone();
    for binding in state.bindings().filter(|binding| state.node(binding.node).is_none()) {
        let (name, mark) = (binding.name.clone(), binding.mark);
        let having =
            state.nodes().map(|node| (node.id, node.description.volumes.generation(&name)));
        let having: Vec<_> = having.filter(|(_, it)| *it == Some(mark.generation)).collect();
        if let [(node, _)] = having[..] {
            draft.decide(Command::BindVolume { name, node, mark, markers: BTreeSet::new() });
        }
    }
}

/// Raises a restored binding to the generation on its node's disk. A move numbers its copy after the
/// binding, so the copy that it leaves behind would otherwise pass for the newer one.
fn catch_up(draft: &mut Draft) {
    let state = draft.state().clone();
    for binding in state.bindings().filter(|it| it.mark.stage == VolumeStage::Marked) {
        let (name, node) = (&binding.name, binding.node);
        let on_disk = state.node(node).and_then(|it| it.description.volumes.generation(name));
        // Until a copy has arrived, the node reports the one that it replaces.
        let mut arriving = state.moves().filter(|it| it.stage == MoveStage::Switched);
        if let Some(generation) = on_disk.filter(|it| *it > binding.mark.generation)
            && !arriving.any(|it| it.spec.volumes.contains_key(name))
            && forks::doubt(&state, binding).is_none()
        {
            let (name, mark) = (name.clone(), VolumeMark { generation, ..binding.mark });
            draft.decide(Command::BindVolume { name, node, mark, markers: BTreeSet::new() });
        }
    }
}

/// Stops the tasks whose volume has a newer copy, because each of their writes deepens the fork.
fn stop_on_outdated_copies(draft: &mut Draft, service: &Service) {
    let state = draft.state().clone();
    for task in state.tasks_of(service.id).filter(|task| task.is_live()) {
        let is_outdated = |usage: &Use| {
            let binding = state.binding(&usage.name).filter(|it| task.node == Some(it.node));
            // A node that has joined later may have its copy from another cluster.
            binding
                .and_then(|it| forks::newer(&state, it))
                .is_some_and(|node| node.meta.created <= task.meta.created)
        };
        if uses(&state, service, &task.container, task.slot).iter().any(is_outdated) {
            slots::stop(draft, task);
        }
    }
}

fn adopt(draft: &mut Draft, service: &Service) {
    let sole = all_uses(draft.state(), service).filter(|(_, usage)| usage.is_sole);
    for (slot, Use { name, .. }) in sole.collect::<Vec<_>>() {
        let state = draft.state();
        if state.binding(&name).is_none()
            && !used_on(state, service, Some(slot), &name).is_empty()
            && let [node] = Vec::from_iter(used_by_any_on(state, &name))[..]
            && !is_one_of_several(state, &name, node)
            && forks::unknown(state, &name).next().is_none()
        {
            let mark = state.new_mark(&name, VolumeStage::Adopted);
            draft.decide(Command::BindVolume { name, node, mark, markers: BTreeSet::new() });
        }
    }
}
