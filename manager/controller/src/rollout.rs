//! Progress of the replacement of a service's tasks, derived from the tasks alone.
//!
//! An update, a rollback, a drain, a changed label and a node that returns with old tasks all leave
//! tasks that may not stay, and so they all are a rollout.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use weft_model::{
    Service, State, Task, TaskState, Time,
    object::{Cause, NodeState, Slot, UpdateState, UpdateStatus},
    spec::{Availability, RestartCondition, UpdateConfig, UpdateOrder},
};

use crate::{
    clearance::{self, Clearances, Contacts},
    draft::Draft,
    hold, inherit,
    restart::{self, Start, run_time},
    scale::takes_global_task,
    slots::{
        Slots, awaits_node, best, fills, has_failed, is_current, is_ending, is_in_touch,
        matches_spec, may_stay, must_move, node_of, serves, was_retired,
    },
    volumes::{self, Home},
};

/// Phase of one slot. The task in a variant is the one to replace.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Phase<'a> {
    /// Nothing is left to do, at least until the node of a global task takes tasks again.
    Done,
    /// Waits for a node or an address, and holds up no other slot.
    Stalled,
    /// Needs a successor.
    Due(&'a Task, Start),
    /// The successor is not ready to take over yet.
    Preparing,
    /// The old task must end before the successor can start.
    Yielding(&'a Task),
    /// Both serve; the old task stops at this time.
    Overlapping(&'a Task, Time),
    /// Neither serves.
    Changing,
    /// The successor is in the first batch, and has proved itself if it runs until this time.
    /// A slot that waits for a clearance is looked at again then.
    Watched(Time),
    /// The new constraints of a global service exclude the node.
    Leaving(&'a Task),
}

/// The replacement of a service's tasks at one time.
pub(crate) struct Rollout<'a> {
    state: State,
    now: Time,
    service: &'a Service,
    slots: &'a Slots,
    pub config: UpdateConfig,
    update: Option<&'a UpdateStatus>,
    began: Time,
    /// Time for which the first batch is watched.
    first_watch: Duration,
    /// The spec versions of which a new task has run for that time. A paused service starts several.
    proved: BTreeSet<u64>,
    /// The newest failed task of each slot that has one.
    failed: BTreeMap<Slot, &'a Task>,
    /// Present if the release is judged by its answers.
    pub clearances: Option<Arc<Clearances>>,
    contacts: Option<Arc<Contacts>>,
}

impl<'a> Rollout<'a> {
    /// Returns `None` if there is no update in progress, and all tasks may stay.
    pub(crate) fn of(draft: &Draft, service: &'a Service, slots: &'a Slots) -> Option<Self> {
        let (state, config) = (draft.state(), service.update_config());
        let update = hold::open_update(state, service);
        let (began, first_watch) = match update {
            Some(update) => (update.started, config.first_watch()),
            None => {
                let nodes = leaving(state, service).filter_map(|task| node_of(state, task));
                let began = nodes.map(|node| node.meta.updated).min()?;
                (began, config.first_watch().min(UpdateConfig::MONITOR))
            }
        };
        let (state, now, failed) = (state.clone(), draft.now(), BTreeMap::new());
        let mut rollout = Self {
            state,
            now,
            service,
            slots,
            config,
            update,
            began,
            first_watch,
            proved: BTreeSet::new(),
            failed,
            clearances: draft
                .clearances
                .clone()
                .filter(|_| update.is_some() && Clearances::is_needed(service)),
            contacts: draft.contacts.clone(),
        };
        let has_lasted = |task: &&Arc<Task>| rollout.seen_running(task) >= Some(first_watch);
        rollout.proved = rollout.new_tasks().filter(has_lasted).map(|it| it.spec_version).collect();
        let failures = slots.iter().filter_map(|(slot, tasks)| {
            Some((*slot, &**tasks.iter().find(|task| rollout.is_failure(task, tasks))?))
        });
        rollout.failed = failures.collect();
        Some(rollout)
    }

    /// Returns a failed task if more slots have failed than the settings allow.
    pub(crate) fn fatal_failure(&self) -> Option<&'a Task> {
        let is_tolerated = self.config.tolerates(self.failed.len(), self.slots.len());
        let worst = self.failed.values().copied().min_by_key(|task| task.status.unready);
        worst.filter(|_| !is_tolerated)
    }

    /// Returns whether the slot has failed, and the rollout goes on without it.
    pub(crate) fn is_given_up(&self, slot: Slot) -> bool {
        self.failed.contains_key(&slot) && self.fatal_failure().is_none()
    }

    /// Returns when the last new task that still runs has started.
    pub(crate) fn last_start(&self) -> Option<Time> {
        let running = self.new_tasks().filter(|task| task.status.state == TaskState::Running);
        running.filter_map(|task| task.ran_since).max().filter(|start| *start >= self.began)
    }

    /// Returns when the monitoring period of the last new task has begun.
    pub(crate) fn last_watch(&self) -> Option<Time> {
        let serving = self.new_tasks().filter(|task| serves(&self.state, task));
        serving.filter_map(|task| self.heard_since(task)).chain([self.last_start()?]).max()
    }

    /// Returns the order for a slot. Two tasks must not write to one volume or layer, or have one address.
    pub(crate) fn order(&self, slot: Slot) -> UpdateOrder {
        let container = &self.service.spec.container;
        let has_fixed_address = !container.addresses.is_empty() || !container.network_of.is_empty();
        let is_restart = self
            .slots
            .get(&slot)
            .is_some_and(|tasks| inherit::is_restart(&self.state, self.service, tasks));
        match has_fixed_address
            || is_restart
            || volumes::overlap::is_refused(&self.state, self.service, slot)
        {
            true => UpdateOrder::StopFirst,
            false => self.config.order,
        }
    }

    pub(crate) fn phases(&self) -> Vec<(Slot, Phase<'a>)> {
        self.slots.iter().map(|(slot, tasks)| (*slot, self.phase(*slot, tasks))).collect()
    }

    /// Returns the time since which a task has run under this leader, without a change in the state of its node.
    fn seen_since(&self, task: &Task) -> Option<Time> {
        Some(self.heard_since(task)?.max(node_of(&self.state, task)?.since))
    }

    /// Returns the time since which a task has run, and its node has been able to tell this leader otherwise.
    fn heard_since(&self, task: &Task) -> Option<Time> {
        let Some(contacts) = &self.contacts else { return task.ran_since };
        let contact = contacts.get(&task.node?).copied().unwrap_or(self.now);
        Some(task.ran_since?.max(contact))
    }

    /// Returns the run time that counts as proof: a silent node does not report that a task has ended.
    fn seen_running(&self, task: &Task) -> Option<Duration> {
        let unseen = self.seen_since(task)?.since(task.ran_since?);
        run_time(task, self.now)?
            .checked_sub(unseen)
            .filter(|_| is_in_touch(&self.state, task) && !task.status.unready)
    }

    fn new_tasks(&self) -> impl Iterator<Item = &'a Arc<Task>> {
        self.slots.values().flatten().filter(|task| self.is_new(task))
    }

    /// Returns whether the task had yet to prove itself when the rollout began. An update may have
    /// taken over the tasks of the one before it.
    fn is_new(&self, task: &Task) -> bool {
        let had_ended = task.status.state.is_final() && task.status.since < self.began;
        let had_run = task.ran_since.is_some_and(|start| start + self.first_watch < self.began);
        !had_ended
            && !had_run
            && (is_current(self.service, task)
                || self.service.is_paused()
                || self.update != self.service.update_in_progress())
    }

    fn is_failure(&self, task: &Task, slot: &[Arc<Task>]) -> bool {
        // A program that is not meant to exit has failed if it does, whatever its exit code.
        let should_run = || {
            let ran_on = |old: &Arc<Task>| old.is_ready() || was_retired(old);
            self.service.spec.restart.condition == RestartCondition::Any
                || slot.iter().any(|old| old.meta.created < task.meta.created && ran_on(old))
        };
        let ran = run_time(task, self.now).unwrap_or_default();
        let is_unready = task.status.unready
            && self.update.is_some()
            && fills(&self.state, task)
            && may_stay(&self.state, self.service, task);
        self.is_new(task)
            && (has_failed(task)
                || is_unready
                || (task.cause() == Some(Cause::Finished) && should_run()))
            && self.config.monitor.is_none_or(|monitor| ran <= monitor)
    }

    fn phase(&self, slot: Slot, tasks: &'a [Arc<Task>]) -> Phase<'a> {
        let state = &self.state;
        let present = tasks.iter().filter(|task| fills(state, task));
        let (new, old): (Vec<_>, Vec<_>) =
            present.partition(|task| may_stay(state, self.service, task));
        let is_ending = tasks.iter().any(|task| is_ending(state, task));
        match (best(state, &old), best(state, &new)) {
            (Some(old), Some(new)) => self.with_both(old, new),
            // A successor that was stopped must end before the next one starts.
            (Some(_), None) if is_ending => Phase::Preparing,
            (Some(old), None) => self.with_old(old, tasks),
            (None, None) if self.is_lost_trial(slot, tasks) => Phase::Changing,
            (None, None) if !is_ending => Phase::Done,
            (None, new) => self.without_old(slot, new, tasks),
        }
    }

    /// Returns whether the node of a global task went down in the first batch. The release may be
    /// the cause, and no other node takes over the slot to show that it is not.
    fn is_lost_trial(&self, slot: Slot, tasks: &[Arc<Task>]) -> bool {
        let Slot::Node(id) = slot else { return false };
        let is_lost = self.state.node(id).is_some_and(|node| {
            node.state == NodeState::Down && node.spec.availability != Availability::Drain
        });
        is_lost
            && self.update.is_some_and(|it| it.state == UpdateState::Updating)
            && self.proved.is_empty()
            && !self.first_watch.is_zero()
            && tasks.iter().any(|task| self.is_new(task))
            && tasks.iter().any(|task| was_retired(task) && task.status.since >= self.began)
    }

    fn with_old(&self, old: &'a Task, tasks: &[Arc<Task>]) -> Phase<'a> {
        let (state, service) = (&self.state, self.service);
        if let (Slot::Node(_), Some(node)) = (old.slot, node_of(state, old)) {
            if !matches_spec(state, service, node) {
                return Phase::Leaving(old);
            }
            if !takes_global_task(state, service, node) {
                return Phase::Done;
            }
        }
        if !is_in_touch(state, old) || old.unconfirmed {
            return Phase::Stalled;
        }
        if self.clearances.as_ref().is_some_and(|cleared| !cleared.may_begin(service)) {
            return Phase::Watched(self.now + clearance::POLL);
        }
        let start = match self.failed.get(&old.slot) {
            Some(failed) => restart::after(service, failed, tasks, self.now),
            None => Some(Start::first(self.now)),
        };
        match start {
            Some(start) => Phase::Due(old, start),
            None if self.is_given_up(old.slot) => Phase::Done,
            None => Phase::Preparing,
        }
    }

    fn with_both(&self, old: &'a Task, new: &Task) -> Phase<'a> {
        let state = &self.state;
        if serves(state, new) {
            // The old task is the way back if the first new one fails at once. With stop-first,
            // both run only after the old one's node has returned.
            let overlaps = self.order(old.slot) == UpdateOrder::StartFirst
                || (self.update.is_some()
                    && !volumes::overlap::is_refused(state, self.service, old.slot));
            let until = self.watched_until(new, UpdateConfig::MONITOR).filter(|_| overlaps);
            return Phase::Overlapping(old, until.unwrap_or(self.now));
        }
        if new.stuck.is_some() {
            return self.with_stuck_successor(old, new);
        }
        match (new.held, is_in_touch(state, old)) {
            (true, false) => Phase::Stalled,
            (true, true) if new.prepared && is_in_touch(state, new) => Phase::Yielding(old),
            _ => Phase::Preparing,
        }
    }

    fn with_stuck_successor(&self, old: &'a Task, new: &Task) -> Phase<'a> {
        let (state, service) = (&self.state, self.service);
        let is_tied = matches!(old.slot, Slot::Node(_))
            || !matches!(volumes::home(state, service, old.slot), Home::Anywhere);
        let must_move = !is_tied && must_move(state, service, old);
        let yields = match new.status.state {
            TaskState::New => (new.held || must_move) && frees_addresses(state, old, new),
            // An operator who empties a node means it, even if the task has nowhere to go.
            _ => {
                let needs_help = new.stuck.as_ref().is_some_and(|stuck| !stuck.hint.is_empty());
                must_move && needs_help && !awaits_node(state, service)
            }
        };
        match (yields && is_in_touch(state, old), is_tied) {
            (true, _) => Phase::Yielding(old),
            (false, true) => Phase::Stalled,
            (false, false) => Phase::Preparing,
        }
    }

    fn without_old(&self, slot: Slot, new: Option<&Arc<Task>>, tasks: &[Arc<Task>]) -> Phase<'a> {
        let runs = |task: &&Arc<Task>| {
            task.ran_since.is_some() && !task.status.unhealthy && !task.status.unready
        };
        if let Some(new) = new.filter(runs) {
            return self.watched_until(new, Duration::MAX).map_or(Phase::Done, Phase::Watched);
        }
        // Tasks that crashed at once do not end a replacement.
        let lasted = |task: &&Arc<Task>| {
            was_retired(task) || run_time(task, self.now) >= Some(UpdateConfig::MONITOR)
        };
        let last = tasks.iter().filter(lasted).max_by_key(|task| task.ran_since);
        // The old task may have crashed while it was being stopped for its successor.
        let had_successor = |old: &Task| new.is_some_and(|new| new.meta.created < old.status.since);
        let is_replaced = last.is_some_and(|task| was_retired(task) || had_successor(task));
        match new.filter(|task| task.stuck.is_some()).map(|task| task.status.state) {
            _ if self.is_given_up(slot) => Phase::Done,
            // Stopping further tasks could hand their addresses to other services.
            Some(TaskState::New) if is_replaced => Phase::Changing,
            Some(_) => Phase::Stalled,
            None if is_replaced || self.update.is_some() => Phase::Changing,
            None => Phase::Done,
        }
    }

    /// Returns the end of a running task's watch, cut to `limit`, unless that has passed.
    fn watched_until(&self, task: &Task, limit: Duration) -> Option<Time> {
        let is_judged = is_current(self.service, task) && serves(&self.state, task);
        if is_judged && self.clearances.as_ref().is_some_and(|cleared| !cleared.has(task)) {
            return Some(self.now + clearance::POLL);
        }
        let until =
            self.seen_since(task).filter(|_| self.is_new(task))? + self.first_watch.min(limit);
        (!self.proved.contains(&task.spec_version) && until > self.now).then_some(until)
    }
}

pub(crate) fn leaving<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a Arc<Task>> {
    state.tasks_of(service.id).filter(|task| fills(state, task) && !may_stay(state, service, task))
}

/// Returns whether `old` has an address on each network that has none for `new`.
fn frees_addresses(state: &State, old: &Task, new: &Task) -> bool {
    let mut full = new.networks.iter().filter(|it| state.choose_addresses(it.network).is_err());
    full.all(|usage| old.networks.iter().any(|own| own.network == usage.network))
}
