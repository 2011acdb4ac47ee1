//! Chooses the slots of a service.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use weft_model::{
    Desired, Node, NodeId, Service, State, Task,
    object::{NodeState, Slot},
    spec::Availability,
};

use crate::{
    filter::runs_image,
    slots::{self, Slots, best, fills, is_suitable, must_move, node_of, serves},
    spread::Spread,
};

/// Returns the slots that should have a task.
pub(crate) fn wanted(state: &State, service: &Service) -> BTreeSet<Slot> {
    let Some(replicas) = service.spec.mode.replicas() else {
        let nodes = state.nodes().filter(|node| takes_global_task(state, service, node));
        return nodes.map(|node| Slot::Node(node.id)).collect();
    };
    let numbers = (1..).map(Slot::Replica);
    if service.spec.mode.is_job() {
        return numbers.take(replicas as usize).collect();
    }
    let kept = state.tasks_of(service.id).filter(|task| task.desired != Desired::Remove);
    let mut used: BTreeSet<_> = kept.map(|task| task.slot).collect();
    if let Some(surplus @ 1..) = used.len().checked_sub(replicas as usize) {
        let mut slots = slots::of(state, service);
        slots.retain(|slot, _| used.contains(slot));
        return &used - &least_needed(state, service, &slots, surplus);
    }
    let missing = replicas as usize - used.len();
    let free: Vec<_> = numbers.filter(|slot| !used.contains(slot)).take(missing).collect();
    used.extend(free);
    used
}

/// Returns whether a new task of a global service can start on the node.
pub(crate) fn takes_global_task(state: &State, service: &Service, node: &Node) -> bool {
    is_suitable(state, service, node)
        && runs_image(service, node)
        && crate::plain::obstacle_of_service(state, service, node).is_none()
        && node.spec.availability == Availability::Active
        && matches!(node.state, NodeState::Unknown | NodeState::Ready)
}

/// Use of a slot's task, least first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Worth {
    Unplaced,
    NotServing,
    /// New slots copy a task of the release before the canary, so one of those must stay.
    Canary,
    Leaving,
    Serving,
}

/// Returns `count` slots to remove: first those that do not serve, then canaries, then those on the fullest nodes,
/// then those with the highest numbers.
fn least_needed(state: &State, service: &Service, slots: &Slots, count: usize) -> BTreeSet<Slot> {
    // A gap between the numbers would hide the files of a slot.
    if service.spec.has_data_by_slot()
        || !weft_model::spec::data_paths(&service.spec.container).is_empty()
    {
        return slots.keys().rev().take(count).copied().collect();
    }
    let mut spread = Spread::new(service);
    let by_number = service.spec.has_identity_by_slot();
    let mut groups = BTreeMap::<(Worth, Option<NodeId>), Vec<Slot>>::new();
    for (slot, tasks) in slots {
        let present: Vec<_> = tasks.iter().filter(|task| fills(state, task)).collect();
        let task = best(state, &present);
        let node = task.and_then(|task| node_of(state, task));
        node.inspect(|node| spread.add(node));
        let node = node.filter(|_| !by_number).map(|node| node.id);
        groups.entry((worth(state, service, task), node)).or_default().push(*slot);
    }
    let mut chosen = BTreeSet::new();
    while chosen.len() < count {
        let node = |id: Option<NodeId>| state.node(id?);
        let next = groups.iter_mut().filter(|(_, slots)| !slots.is_empty()).max_by_key(
            |((worth, id), slots)| {
                let crowding = node(*id).map(|node| spread.crowding(node));
                (std::cmp::Reverse(*worth), crowding, slots.last().copied())
            },
        );
        let Some(((_, id), slots)) = next else { break };
        chosen.extend(slots.pop());
        node(*id).inspect(|node| spread.remove(node));
    }
    chosen
}

fn worth(state: &State, service: &Service, task: Option<&Arc<Task>>) -> Worth {
    let has_canaries = service.release_on_trial().is_some_and(|update| update.pause_after > 0);
    match task.filter(|task| task.node.is_some()) {
        None => Worth::Unplaced,
        Some(task) if !serves(state, task) => Worth::NotServing,
        Some(task) if has_canaries && slots::is_current(service, task) => Worth::Canary,
        Some(task) if must_move(state, service, task) => Worth::Leaving,
        Some(_) => Worth::Serving,
    }
}
