//! Keeps one task in a slot: creates it if there is none, and stops duplicates.

use std::sync::Arc;

use weft_model::{
    Command, Desired, Service, State, Task, TaskId, Time, object::Slot, spec::UpdateConfig,
};

use crate::ids::IdSource;
use crate::{
    draft::Draft,
    first_batch, hold,
    members::addresses,
    restart::{self, Start},
    slots::{
        self, best, fills, has_started, is_current, is_ending, is_in_touch, may_stay, node_of,
        serves,
    },
    volumes::{self, Home},
};

pub(crate) struct NewTask<'a> {
    pub slot: Slot,
    pub start: Start,
    /// See [`Task::takes_over`].
    pub takes_over: bool,
    /// See [`Task::held`].
    pub held: bool,
    pub predecessor: Option<&'a Task>,
}

pub(crate) fn create(
    draft: &mut Draft,
    service: &Service,
    new: NewTask<'_>,
    ids: &mut dyn IdSource,
) {
    let NewTask { slot, start, takes_over, held, predecessor } = new;
    let state = draft.state();
    let like = match predecessor {
        // A new slot gets the spec that the others serve.
        None if is_held(state, service, slot, None) => state
            .tasks_of(service.id)
            .map(|task| &**task)
            .filter(|task| task.is_live() && can_copy(state, service, task))
            .min_by_key(|task| (!task.is_ready(), task.spec_version)),
        _ => predecessor.filter(|task| keeps_spec(state, service, slot, task)),
    };
    let like = like.map(|task| task.id);
    draft.decide(Command::CreateTask {
        id: TaskId::from_bytes(ids.bytes()),
        service: service.id,
        slot,
        attempt: start.attempt,
        start_at: start.at,
        takes_over,
        held,
        like,
    });
}

/// Creates the successor of a task that has ended, unless its slot has one or is no longer wanted.
pub fn start_again(
    state: &State,
    service: &Service,
    ended: &Task,
    now: Time,
    ids: &mut dyn IdSource,
) -> Vec<Command> {
    let mut slot = state.tasks_of(service.id).filter(|task| task.slot == ended.slot);
    if ended.desired == Desired::Remove || slot.any(|task| !task.status.state.is_final()) {
        return Vec::new();
    }
    let (slot, start, predecessor) = (ended.slot, Start::first(now), Some(ended));
    let mut draft = Draft::new(state, now);
    let new = NewTask { slot, start, takes_over: false, held: false, predecessor };
    create(&mut draft, service, new, ids);
    draft.finish().commands
}

/// Returns whether the successor of a task gets that task's spec: a release that is on trial or has
/// failed must not spread by crashes, reboots and drains.
fn keeps_spec(state: &State, service: &Service, slot: Slot, task: &Task) -> bool {
    can_copy(state, service, task) && is_held(state, service, slot, Some(task))
}

fn is_held(state: &State, service: &Service, slot: Slot, last: Option<&Task>) -> bool {
    hold::holds(state, service, slot) || first_batch::spares(state, service, slot, last)
}

/// Returns whether a task has a former spec with which another one can still start.
fn can_copy(state: &State, service: &Service, task: &Task) -> bool {
    let has_secrets = task.container.secret_versions().all(|version| {
        state.secret(version.id).is_some_and(|secret| secret.content(version.number).is_some())
    });
    !is_current(service, task)
        // The nodes of volumes are looked up by the service's spec.
        && volumes::includes(&service.spec.container, &task.container)
        && task.networks.iter().all(|usage| state.network(usage.network).is_some())
        && has_secrets
}

/// Creates a task in a slot that has none, if the restart policy allows it. Returns whether it did.
pub(crate) fn fill(
    draft: &mut Draft,
    service: &Service,
    slot: Slot,
    tasks: &[Arc<Task>],
    takes_over: bool,
    ids: &mut dyn IdSource,
) -> bool {
    let state = draft.state();
    if tasks.iter().any(|task| fills(state, task) || is_ending(state, task)) {
        return false;
    }
    // A task on a node that is down may still write its files when the node returns.
    let may_return = tasks.iter().any(|task| !task.status.state.is_final());
    let held = may_return && volumes::overlap::endangers_data(state, service, slot);
    let predecessor = last(state, tasks);
    let start = match predecessor {
        // A stand-in starts at once, because the update waits for it.
        Some(last)
            if is_current(service, last)
                || (can_copy(state, service, last) && hold::holds(state, service, slot)) =>
        {
            restart::after(service, last, tasks, draft.now())
        }
        Some(_) | None => Some(Start::first(draft.now())),
    };
    let Some(start) = start else { return false };
    create(draft, service, NewTask { slot, start, takes_over, held, predecessor }, ids);
    true
}

/// Returns the task that has left an empty slot last, by its end or by the loss of its node.
fn last<'a>(state: &State, tasks: &'a [Arc<Task>]) -> Option<&'a Task> {
    let left = |task: &Task| match node_of(state, task) {
        Some(node) if !task.status.state.is_final() => node.since,
        Some(_) | None => task.status.since,
    };
    let kept = tasks.iter().filter(|task| task.desired != Desired::Remove);
    kept.map(|task| &**task).max_by_key(|task| (left(task), task.meta.created, task.attempt))
}

/// Stops the duplicates in a slot, and lets a held task start when it is alone.
pub(crate) fn settle(
    draft: &mut Draft,
    service: &Service,
    tasks: &[Arc<Task>],
    ids: &mut dyn IdSource,
) {
    let state = draft.state();
    let present: Vec<_> = tasks.iter().filter(|task| fills(state, task)).collect();
    if let [only] = present[..] {
        let is_alone = !tasks.iter().any(|task| is_ending(state, task));
        if only.held
            && is_alone
            && is_in_touch(state, only)
            && !addresses::awaits_release(state, only)
        {
            addresses::take_over(draft, only, ids);
            draft.decide(Command::Proceed { task: only.id });
        }
        return;
    }
    let Some(slot) = present.first().map(|task| task.slot) else { return };
    // The volume was given up while the task's node was down, and its successor has another.
    let home = volumes::home(state, service, slot);
    let (stale, present): (Vec<_>, Vec<_>) = present.into_iter().partition(|task| {
        matches!(home, Home::Node { node, .. } if task.node.is_some_and(|own| own != node))
            && task.container.mounts == service.spec.container.mounts
    });
    let (staying, leaving): (Vec<_>, Vec<_>) =
        present.into_iter().partition(|task| may_stay(state, service, task));
    let surplus = [stale, duplicates(draft, &staying), duplicates(draft, &leaving)];
    surplus.into_iter().flatten().for_each(|task| slots::stop(draft, task));
}

/// Returns the tasks that the best one makes unnecessary.
fn duplicates<'a>(draft: &mut Draft, tasks: &[&'a Arc<Task>]) -> Vec<&'a Arc<Task>> {
    let state = draft.state();
    let Some(kept) = best(state, tasks) else { return Vec::new() };
    let is_surplus = |task: &Task| match has_started(task) {
        // Two tasks with one identity may keep each other from becoming ready.
        true if task.status.unready && kept.status.unready => {
            is_in_touch(state, kept) && !kept.unconfirmed
        }
        // The report of a node that has just returned decides which of the two is kept.
        true => serves(state, kept) && !(task.unconfirmed && is_in_touch(state, task)),
        false => task.held || task.node.is_none() || !kept.unconfirmed,
    };
    let mut surplus =
        Vec::from_iter(tasks.iter().copied().filter(|task| task.id != kept.id && is_surplus(task)));
    // A task of another release is the way back if the kept one fails at once.
    let is_way_back = |task: &Task| has_started(task) && task.container != kept.container;
    if let Some(until) = kept.ran_since.map(|start| start + UpdateConfig::MONITOR)
        && until > draft.now()
        && surplus.iter().any(|task| is_way_back(task))
    {
        surplus.retain(|task| !is_way_back(task));
        draft.wake(until);
    }
    surplus
}
