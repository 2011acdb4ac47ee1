//! Assigns tasks to nodes, spread within the constraints, or records why no node is suitable.

use std::{collections::BTreeMap, sync::Arc};

use weft_model::{
    Command, Desired, Node, NodeId, Service, ServiceId, State, Task, TaskState,
    object::{PendingReason, Slot},
    spec::{Affinity, Availability},
};

use crate::{
    affinity, bind, constraints,
    draft::Draft,
    filter::{self, FilterReason, Reasons},
    hosts, inherit,
    load::Load,
    slots, start_order,
    volumes::{self, Home, Waiver, claims, companions, defined, writers},
};

/// Reason why a task has no node, and a hint.
type Obstacle = (String, String);

/// Assigns a node to every task that has its addresses and whose start time has come.
pub(crate) fn run(draft: &mut Draft) {
    let mut waiting: Vec<_> = draft
        .state()
        .unassigned_tasks()
        .filter(|task| task.status.state == TaskState::Pending && task.desired == Desired::Running)
        .cloned()
        .collect();
    if waiting.is_empty() {
        return;
    }
    // In the order of the slots, scaling down by the spread tends to leave the lowest numbers.
    waiting.sort_by_cached_key(|task| (turn(draft.state(), task), task.service, task.slot));
    let mut load = Load::of(draft.state(), &waiting, draft.now());
    // If no node is suitable for one replica, none is for the next of the same spec.
    let mut unplaceable: BTreeMap<(ServiceId, u64), Obstacle> = BTreeMap::new();
    let mut dependencies = BTreeMap::new();
    let leaving = writers::Leaving::default();
    for task in waiting {
        if draft.is_full() {
            return;
        }
        if task.start_at > draft.now() {
            draft.wake(task.start_at);
            continue;
        }
        let Some(service) = draft.state().service(task.service).cloned() else { continue };
        if let Some(command) = hosts::prepare(draft.state(), &service, None) {
            draft.decide(command);
        }
        let state = draft.state();
        let dependency = || start_order::obstacle(state, &service, &task);
        let dependency =
            dependencies.entry((service.id, task.spec_version)).or_insert_with(dependency).clone();
        let (home, before) = (volumes::home(state, &service, task.slot), predecessor(&load, &task));
        let is_like_others =
            matches!((&home, task.slot, before), (Home::Anywhere, Slot::Replica(_), None))
                && defined::places(state, &service, task.slot).is_empty()
                && !service.spec.has_data_by_slot();
        let same = (task.service, task.spec_version);
        let known = unplaceable.get(&same).filter(|_| is_like_others).cloned();
        let awaits_service = dependency.is_some();
        let placed = match dependency.or(known) {
            Some(obstacle) => Err(obstacle),
            None => place(state, &load, &service, &task, home),
        };
        match placed {
            Ok(node) => {
                if let Some((writer, volume)) = leaving.awaited(state, &task) {
                    await_writer(draft, &task, &writer, &volume);
                    continue;
                }
                let source = inherit::source(state, &service, &task, slot_of(&load, &task));
                inherit::decide(draft, &task, source, node.id);
                bind::bind(draft, &task, node.id);
                if let Some(command) = hosts::record(draft.state(), &service, &node) {
                    draft.decide(command);
                }
                draft.decide(Command::Assign { task: task.id, node: node.id });
                load.add(draft.state(), &service, node);
            }
            Err(obstacle) => {
                set_pending(draft, &task, &obstacle, awaits_service);
                if is_like_others {
                    unplaceable.insert(same, obstacle);
                }
            }
        }
    }
}

fn await_writer(draft: &mut Draft, task: &Task, writer: &Task, volume: &str) {
    let state = draft.state().clone();
    let is_stuck =
        writer.is_live() && state.service(writer.service).is_some_and(|it| it.is_paused());
    let hint = is_stuck.then(|| format!("weft service ps {}", writer.service_name));
    let reason = format!("waiting for {} to release volume {volume}", writer.name());
    set_pending(draft, task, &(reason, hint.unwrap_or_default()), false);
    // Services that exchange their volumes would each wait for the other's successor.
    let own = state.tasks_of(task.service).filter(|old| old.slot == task.slot && old.is_live());
    for old in
        own.filter(|old| writer.is_live() && !is_stuck && !writers::left_by(&state, old).is_empty())
    {
        slots::stop(draft, old);
    }
}

/// Orders a service after those that it runs beside. One with exclusions comes after those without:
/// spread over all nodes, it would leave them none.
fn turn(state: &State, task: &Task) -> Option<(usize, usize)> {
    let service = state.service(task.service)?;
    let apart = state.partners(service, Affinity::Apart).filter(|it| it.id != service.id);
    Some((state.placed_before(service).len(), apart.count()))
}

/// Returns an obstacle that passes by itself if the task is to follow a service off a drained node.
/// The task's predecessor then serves for as long as that service is there.
fn awaited_move(state: &State, load: &Load, service: &Service, task: &Task) -> Option<Obstacle> {
    let node = state.node(predecessor(load, task)?)?;
    let mut others = state.partners(service, Affinity::Beside);
    let other = &others.find(|other| affinity::is_on(state, other, node.id))?.spec.name;
    let reason = format!("waiting for service {other} to leave {}", node.description.hostname);
    (node.spec.availability == Availability::Drain && node.in_touch())
        .then_some((reason, String::new()))
}

/// Returns the node of the live task that `task` is going to replace.
fn predecessor(load: &Load, task: &Task) -> Option<NodeId> {
    slot_of(load, task).iter().filter(|other| other.is_live()).find_map(|other| other.node)
}

fn slot_of<'a>(load: &'a Load, task: &Task) -> &'a [Arc<Task>] {
    let slot = load.of_service(task.service).and_then(|own| own.slots.get(&task.slot));
    slot.map_or(&[], Vec::as_slice)
}

fn place(
    state: &State,
    load: &Load,
    service: &Service,
    task: &Task,
    home: Home,
) -> Result<Arc<Node>, Obstacle> {
    let overlaps = !task.held && predecessor(load, task).is_some();
    let (node, volume) = match home {
        Home::Anywhere => {
            return choose(state, load, service, task).map_err(|reasons| {
                awaited_move(state, load, service, task).unwrap_or_else(|| {
                    (filter::explain(&reasons), filter::hint(&reasons, overlaps).to_owned())
                })
            });
        }
        Home::Node { node, volume } => (state.node(node), volume),
        Home::Nowhere { reason, hint } => return Err((reason, hint)),
    };
    let node = node.ok_or_else(|| {
        let reason = format!("volume {volume} is on a node that was removed");
        (reason, format!("to start with an empty volume: weft volume forget {volume}"))
    })?;
    match check_home(state, service, task, node) {
        Ok(()) => Ok(Arc::clone(node)),
        Err(reason) => Err(filter::explain_home(state, service, node, &volume, reason)),
    }
}

/// Checks the node that has a task's volumes, without what the task may ignore there.
fn check_home(
    state: &State,
    service: &Service,
    task: &Task,
    node: &Node,
) -> Result<(), FilterReason> {
    if let Some(name) = defined::missing(&defined::places(state, service, task.slot), node.id) {
        return Err(FilterReason::Volume(name));
    }
    if let Some(volume) = claims::taken(state, service, task.slot).get(&node.id) {
        return Err(FilterReason::occupied(volume));
    }
    let mut service = service.clone();
    match volumes::waiver(state, &service, task, node.id) {
        Waiver::Placement => Arc::make_mut(&mut service.spec).placement.constraints.clear(),
        Waiver::Drain if node.spec.availability == Availability::Drain => {}
        Waiver::Drain | Waiver::Nothing => return filter::check(state, &service, task, node),
    }
    check_as_active(state, &service, task, node)
}

fn check_as_active(
    state: &State,
    service: &Service,
    task: &Task,
    node: &Node,
) -> Result<(), FilterReason> {
    let mut node = node.clone();
    node.spec.availability = Availability::Active;
    filter::check(state, service, task, &node)
}

/// Chooses a suitable node. Outside of a rebalance, the one with the files that the task inherits wins.
///
/// Among the others it prefers, in this order, one that the other users of the task's volumes
/// may run on, one that stays within the maximum of
/// replicas, one on which the service does not keep failing, the one that a rebalance has planned,
/// one with few tasks of the service, one with tasks that were placed beside the service, one with few
/// tasks, and that of the task's predecessor.
fn choose(
    state: &State,
    load: &Load,
    service: &Service,
    task: &Task,
) -> Result<Arc<Node>, Reasons> {
    let (mut reasons, mut best) = (Reasons::new(), None::<(_, &Arc<Node>)>);
    let Some(own) = load.of_service(service.id) else { return Err(reasons) };
    let before = predecessor(load, task);
    let mut slot = own.slots.get(&task.slot).into_iter().flatten().filter(|old| old.is_live());
    let planned = slot.find_map(|old| service.rebalance.get(&old.id));
    let followers = companions::followers(state, service, task);
    let companions = companions::node(state, service);
    let taken = claims::taken(state, service, task.slot);
    let places = defined::places(state, service, task.slot);
    let source = inherit::source(state, service, task, slot_of(load, task));
    let with_files = source.and_then(|old| slots::node_of(state, old));
    if let Some(node) = with_files
        && !taken.contains_key(&node.id)
        && planned.is_none()
        && defined::missing(&places, node.id).is_none()
        // A restart is no new task to a node that is paused.
&& node.spec.availability != Availability::Drain
&& check_as_active(state, service, task, node).is_ok()
    {
        return Ok(Arc::clone(node));
    }
    for (tasks, node) in load.nodes() {
        let barred = followers.iter().filter(|other| !constraints::allows(other, node)).count()
            + usize::from(companions.is_some_and(|id| id != node.id));
        let is_same = before == Some(node.id);
        let exceeds = is_same && filter::overlap_exceeds_replicas(state, service, task, node);
        let (is_faulty, crowding) = (own.faulty.contains(&node.id), own.spread.crowding(node));
        // No later node can be better.
        let is_ideal = before.is_none()
            && own.accompanied.is_empty()
            && barred == 0
            && !is_faulty
            && crowding.iter().all(|count| *count == 0);
        let (is_planned, is_expected) =
            (planned == Some(&node.id), own.accompanied.contains(&node.id));
        let rank =
            (barred, exceeds, is_faulty, !is_planned, crowding, !is_expected, tasks, !is_same);
        if best.as_ref().is_some_and(|(best, _)| *best <= rank) {
            continue;
        }
        let missing = defined::missing(&places, node.id).map(FilterReason::Volume);
        let occupied = taken.get(&node.id).map(|volume| FilterReason::occupied(volume));
        let checked = missing.map_or_else(|| filter::check(state, service, task, node), Err);
        match checked.and_then(|()| occupied.map_or(Ok(()), Err)) {
            Ok(()) if is_ideal => return Ok(Arc::clone(node)),
            Ok(()) => best = Some((rank, node)),
            Err(FilterReason::NotItsNode) => {}
            Err(reason) => *reasons.entry(reason).or_default() += 1,
        }
    }
    best.map(|(_, node)| Arc::clone(node)).ok_or(reasons)
}

fn set_pending(draft: &mut Draft, task: &Task, (reason, hint): &Obstacle, awaits_service: bool) {
    if task.stuck.as_ref().is_none_or(|stuck| stuck.reason != *reason) {
        let stuck = Some(PendingReason {
            reason: reason.clone(),
            hint: hint.clone(),
            since: draft.now(),
            awaits_service: awaits_service && draft.state().has_latest_level(),
        });
        draft.decide(Command::Explain { task: task.id, stuck });
    }
}
