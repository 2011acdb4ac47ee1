//! Keeps tasks on the nodes that have the data of their volumes.

use std::{collections::BTreeSet, sync::Arc};

use weft_model::{
    Command, Desired, Node, NodeId, Service, State, Task, TaskId,
    object::{Meta, MoveStage, VolumeBinding, VolumeMark, VolumeStage},
};

use crate::volumes::{
    Use,
    claims::{self, Place},
    forks, has_started, uses,
};
use crate::{draft::Draft, slots};

/// Binds the volumes of a task to the node that it is about to be assigned to, and records its claims.
pub(crate) fn bind(draft: &mut Draft, task: &Task, node: NodeId) {
    let Some(service) = draft.state().service(task.service).cloned() else { return };
    for usage in uses(draft.state(), &service, &task.container, task.slot) {
        let state = draft.state();
        let place = claims::resolve(state, &service, task.slot, &usage);
        // A slot that fails over from a share may come to a node on which the path is a directory.
        let takes = match place {
            Place::Volume(volume) => volume.node == node,
            Place::New | Place::Last(_) | Place::Unbound if usage.is_path() => usage.is_sole,
            Place::New | Place::Last(_) => true,
            Place::Unbound | Place::Undecided(_) => false,
        };
        let Some(mut volume) = with_claim(state, &service, task, &usage, node).filter(|_| takes)
        else {
            continue;
        };
        if volume.mark.stage != VolumeStage::Marked {
            volume.markers.retain(|marker| state.task(*marker).is_some());
            volume.markers.insert(task.id);
        }
        if state.binding_on(&usage.name, node).is_none_or(|known| **known != volume) {
            draft.decide(Command::bind(volume));
        }
    }
}

/// Returns the volume of a name on a node with the claim of a task's slot; a reserved one if it has none.
fn with_claim(
    state: &State,
    service: &Service,
    task: &Task,
    usage: &Use,
    node: NodeId,
) -> Option<VolumeBinding> {
    let name = &usage.name;
    // Nodes of the previous release know one volume for each name, and no directories.
    let is_understood = state.has_latest_level() || !(usage.is_path() || state.is_bound(name));
    let mut volume = match state.binding_on(name, node) {
        Some(known) => VolumeBinding::clone(known),
        None if !is_understood || claims::holds_nothing(state, name, node) => return None,
        None => VolumeBinding {
            name: name.clone(),
            meta: Meta::new(state.now()),
            node,
            hostname: state.node(node)?.description.hostname.clone(),
            machine: String::new(),
            mark: state.new_mark(name, VolumeStage::Reserved),
            markers: BTreeSet::new(),
            claims: BTreeSet::new(),
        },
    };
    volume.claims.extend(claims::of_slot(state, service, task.slot));
    Some(volume)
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
        give_ids(draft);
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
    let node = state.node(binding.node);
    node.is_some_and(|it| it.description.volumes.mounted.contains_key(&binding.name))
        || claims::holds_nothing(state, &binding.name, binding.node)
}

fn settle(draft: &mut Draft, binding: &VolumeBinding) {
    let (state, name, node) = (draft.state(), binding.name.clone(), binding.node);
    let on_node = |id: &TaskId| state.task(*id).filter(|task| task.node == Some(node));
    let markers: Vec<Arc<Task>> = binding.markers.iter().filter_map(on_node).cloned().collect();
    // A node that is down may have started the task, unless it was told to hold it.
    let may_start = markers
        .iter()
        .any(|task| !(task.status.state.is_final() || (task.held && slots::is_away(state, task))));
    let unbind = Command::UnbindVolume { name, id: binding.mark.id, forget: BTreeSet::new() };
    if is_mounted(state, binding) {
        draft.decide(unbind);
    } else if markers.iter().any(|task| has_started(task)) {
        let mark = VolumeMark { stage: VolumeStage::Marked, ..binding.mark };
        draft.decide(Command::bind(VolumeBinding {
            mark,
            markers: BTreeSet::new(),
            ..binding.clone()
        }));
    } else if binding.mark.stage == VolumeStage::Reserved && !may_start {
        // A node that returns must not start them beside their successors.
        for task in markers.iter().filter(|task| task.is_live()) {
            draft.decide(Command::Stop { task: task.id, desired: Desired::Shutdown });
        }
        draft.decide(unbind);
    }
}

/// Moves bindings from removed nodes to the nodes that have those very volumes: a machine that joins
/// again has a new ID.
fn follow_rejoined_nodes(draft: &mut Draft) {
    let state = draft.state().clone();
    for binding in state.bindings().filter(|binding| state.node(binding.node).is_none()) {
        let has_it = |node: &&Arc<Node>| match binding.is_path() {
            true => !binding.machine.is_empty() && node.description.machine == binding.machine,
            false => {
                node.description.volumes.generation(&binding.name) == Some(binding.mark.generation)
                    && state.may_be_copy_of(binding, node)
            }
        };
        if let [node] = Vec::from_iter(state.nodes().filter(has_it))[..] {
            let mut volume = VolumeBinding::clone(binding);
            volume.node = node.id;
            volume.markers.clear();
            // Others may have begun to use the directory meanwhile.
            if let Some(present) = draft.state().binding_on(&volume.name, node.id).cloned() {
                volume.claims.extend(present.claims.iter().cloned());
                let name = present.name.clone();
                draft.decide(Command::UnbindVolume {
                    name,
                    id: present.mark.id,
                    forget: BTreeSet::new(),
                });
            }
            draft.decide(Command::bind(volume));
        }
    }
}

/// Gives an ID to each volume that was bound before all nodes knew of IDs.
fn give_ids(draft: &mut Draft) {
    let state = draft.state().clone();
    for binding in state.bindings().filter(|it| state.has_latest_level() && !it.mark.id.is_known())
    {
        // After a restore, the node may have stamped the volume already.
        let stamped =
            state.node(binding.node).and_then(|it| it.description.volumes.ids.get(&binding.name));
        let mut volume = VolumeBinding::clone(binding);
        volume.mark.id =
            stamped.copied().unwrap_or_else(|| draft.state().new_volume_id(&binding.name));
        draft.decide(Command::bind(volume));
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
            let mark = VolumeMark { generation, ..binding.mark };
            draft.decide(Command::bind(VolumeBinding { mark, ..VolumeBinding::clone(binding) }));
        }
    }
}

/// Stops the tasks whose volume has a newer copy, because each of their writes deepens the fork.
fn stop_on_outdated_copies(draft: &mut Draft, service: &Service) {
    let state = draft.state().clone();
    for task in state.tasks_of(service.id).filter(|task| task.is_live()) {
        let is_outdated = |usage: &Use| {
            let binding = task.node.and_then(|node| state.binding_on(&usage.name, node));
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

/// Records the claims of the slots whose tasks have used data without one.
fn adopt(draft: &mut Draft, service: &Service) {
    let state = draft.state().clone();
    let started =
        state.tasks_of(service.id).filter(|it| has_started(it) && !service.spec.mode.is_job());
    for (task, node) in started.filter_map(|task| Some((task, task.node?))) {
        for usage in uses(&state, service, &service.spec.container, task.slot) {
            let state = draft.state();
            let name = &usage.name;
            // Replicas that have used one name on several nodes go on without claims.
            if !usage.is_sole
                || claims::claimed(state, service, task.slot, name).is_some()
                || claims::holds_nothing(state, name, node)
            {
                continue;
            }
            let is_its_data = match claims::resolve(state, service, task.slot, &usage) {
                Place::Volume(volume) => volume.node == node,
                Place::Last(last) => {
                    last == node && forks::unknown(state, name, 0).next().is_none()
                }
                Place::New | Place::Unbound | Place::Undecided(_) => false,
            };
            let known = state.binding_on(name, node);
            let Some(mut volume) =
                with_claim(state, service, task, &usage, node).filter(|_| is_its_data)
            else {
                continue;
            };
            if known.is_none() {
                volume.mark.stage =
                    if usage.is_path() { VolumeStage::Marked } else { VolumeStage::Adopted };
            }
            if known.is_none_or(|known| **known != volume) {
                draft.decide(Command::bind(volume));
            }
        }
    }
}
