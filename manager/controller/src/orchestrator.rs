//! Keeps one task in each slot that a service should have. Tasks that still serve are left to
//! [`replace`](super::replace).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use weft_model::{
    Command, Desired, NodeId, Service, State, Task, TaskState, object::Slot, spec::RestartCondition,
};

use crate::ids::IdSource;
use crate::{
    affinity,
    draft::Draft,
    fill::{fill, settle},
    jobs, members, runs, scale, sidecar,
    slots::{self, has_started, is_away, is_current, matches_spec, may_stay, must_move, node_of},
    stop,
    volumes::{self, Home},
};

/// Reconciles the tasks of every service.
pub(crate) fn run(draft: &mut Draft, ids: &mut dyn IdSource) {
    for service in draft.services() {
        retain(draft, &service);
        review(draft, &service);
        let wanted = scale::wanted(draft.state(), &service);
        remove_surplus(draft, &service, &wanted);
        if service.stopped {
            stop::run(draft, &service);
            runs::advance(draft, &service, &wanted);
            continue;
        }
        // Decisions about one slot do not change the others.
        let mut slots = slots::of(draft.state(), &service);
        slots.values().for_each(|tasks| settle(draft, &service, tasks, ids));
        members::addresses::keep(draft, &service);
        if service.spec.mode.is_job() {
            jobs::run(draft, &service, &wanted, ids);
            runs::advance(draft, &service, &wanted);
            jobs::remove_abandoned(draft, &service);
            continue;
        }
        let has_served = slots.values().flatten().any(|task| task.ran_since.is_some());
        let takes_over = (has_served && draft.state().hands_over(&service))
            || crate::route_moves::is_heir(draft.state(), &service);
        for slot in wanted {
            let tasks = slots.remove(&slot).unwrap_or_default();
            fill(draft, &service, slot, &tasks, takes_over, ids);
        }
    }
}

/// Removes the tasks of the slots that are no longer needed.
fn remove_surplus(draft: &mut Draft, service: &Service, wanted: &BTreeSet<Slot>) {
    let state = draft.state().clone();
    // Only the wanted slots count as members, so one answer holds for all others.
    let mut may_stop = None;
    let mut tasks = Vec::from_iter(state.tasks_of(service.id));
    let is_leaving = |task: &Task| {
        task.desired == Desired::Remove && has_started(task) && slots::is_ending(&state, task)
    };
    // Members leave one at a time, the last slot first.
    let mut may_leave = usize::MAX;
    if service.has_members() {
        tasks.sort_by_key(|task| std::cmp::Reverse(task.slot));
        let leaving = tasks.iter().filter(|task| is_leaving(task)).count();
        may_leave = service.missing_allowed().saturating_sub(leaving);
    }
    for task in tasks.into_iter().filter(|task| task.desired != Desired::Remove) {
        let is_unwanted = match task.slot {
            slot if wanted.contains(&slot) => false,
            Slot::Replica(_) => true,
            // A node that takes no new task keeps the one that it has, and its history.
            Slot::Node(node) => state.node(node).is_none() || task.node.is_none(),
        };
        // Scaling to 0 is an order to stop.
        let is_guarded = !wanted.is_empty() && task.is_ready() && !is_away(&state, task);
        if is_unwanted
            && (!is_guarded
                || (may_leave > 0
                    && *may_stop.get_or_insert_with(|| members::may_stop(draft, task))))
        {
            may_leave -= usize::from(is_guarded);
            draft.decide(Command::Stop { task: task.id, desired: Desired::Remove });
        }
    }
}

/// Marks the tasks of earlier specs as current if new ones would be no different.
fn retain(draft: &mut Draft, service: &Service) {
    let state = draft.state().clone();
    let live = || state.tasks_of(service.id).filter(|task| task.is_live());
    let mut same: Vec<_> = live()
        .filter(|task| !is_current(service, task) && state.has_spec(task, &service.spec))
        .filter(|task| node_of(&state, task).is_none_or(|it| matches_spec(&state, service, it)))
        .filter(|task| !affinity::is_misplaced(&state, service, task))
        .collect();
    if same.is_empty() || service.spec.mode.is_job() {
        return;
    }
    same.sort_by_key(|task| task.slot);
    let mut held = BTreeMap::<NodeId, u32>::new();
    for node in live().filter(|task| is_current(service, task)).filter_map(|task| task.node) {
        *held.entry(node).or_default() += 1;
    }
    let most = service.spec.placement.max_replicas_per_node;
    for task in same {
        if let Some(held) = task.node.map(|node| held.entry(node).or_default()) {
            if most > 0 && *held >= most {
                continue;
            }
            *held += 1;
        }
        draft.decide(Command::Retain { task: task.id, spec_version: service.spec_version });
    }
}

/// Decides what follows for each task from its own state and that of its node.
fn review(draft: &mut Draft, service: &Service) {
    let state = draft.state().clone();
    for task in state.tasks_of(service.id).filter(|task| task.desired == Desired::Running) {
        if task.status.state.is_final()
            || (is_useless(&state, service, task) && members::may_stop(draft, task))
            || sidecar::is_stranded(&state, task)
        {
            slots::stop(draft, task);
        } else if is_away(&state, task)
            && task.status.state == TaskState::Running
            && !task.unconfirmed
        {
            draft.decide(Command::Doubt { task: task.id });
        }
    }
}

/// Returns whether a live task has to go, and there is no successor to wait for.
fn is_useless(state: &State, service: &Service, task: &Arc<Task>) -> bool {
    if !has_started(task) {
        return !may_stay(state, service, task) || (task.held && is_away(state, task));
    }
    // A successor would begin the same run a second time.
    if service.spec.schedule.is_some() && service.spec.restart.condition == RestartCondition::None {
        return false;
    }
    let is_movable = service.spec.mode.replicas().is_some() && !service.spec.mode.is_job();
    must_move(state, service, task)
        && !(is_movable && task.is_ready())
        && !matches!(volumes::home(state, service, task.slot), Home::Node { .. })
}
