//! Checks of every state of every manager: it must be valid, and equal on all managers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use weft_manager::Manager;
use weft_model::{Network, ServiceId, State, Task, TaskId, object::NodeState, spec::UpdateOrder};

use super::trace::Trace;

/// Maximum time of a write. A decision may be based on a state that is older by this time.
const WRITE_TIME_MAX: Duration = Duration::from_secs(5);

/// States seen so far. Clones share them.
#[derive(Clone)]
pub(super) struct Audit {
    trace: Trace,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Default)]
struct Seen {
    states: BTreeMap<u64, Arc<State>>,
    tasks: BTreeSet<TaskId>,
    /// Update order of each service. It is kept after the removal of the service, because its last
    /// tasks remain for a while.
    update_orders: BTreeMap<ServiceId, UpdateOrder>,
    figures: Figures,
}

/// Counters of the checks, which show that the checks have run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Figures {
    pub(super) checked: u64,
    /// Number of states that were compared with another manager's state at the same revision.
    pub(super) compared: u64,
    pub(super) revision: u64,
    /// Number of tasks that were created while another task of the same slot existed.
    pub(super) replacements: u64,
}

impl Audit {
    pub(super) fn new(trace: Trace) -> Self {
        Self { trace, seen: Arc::default() }
    }

    /// Checks all states of `manager`, until it ends.
    pub(super) async fn follow(self, manager_name: String, manager: Manager) {
        let mut changes = manager.store().watch();
        let mut last = 0;
        loop {
            let state = manager.view();
            if state.revision() < last {
                self.trace.violated(
                    &manager_name,
                    format!("revision decreased from {last} to {}", state.revision()),
                );
            }
            if state.revision() > last {
                last = state.revision();
                self.check(&manager_name, state);
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn check(&self, manager_name: &str, state: Arc<State>) {
        let revision = state.revision();
        // A poisoned lock is safe to use: no change can panic halfway.
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.figures.checked += 1;
        seen.figures.revision = seen.figures.revision.max(revision);
        match seen.states.get(&revision) {
            Some(other) => {
                let same = **other == *state;
                seen.figures.compared += 1;
                drop(seen);
                if !same {
                    self.trace
                        .violated(manager_name, format!("different state at revision {revision}"));
                }
            }
            None => {
                let created_too_early = seen.created_too_early(&state);
                let before = seen.states.range(..revision).next_back();
                let changes = before.map_or_else(Vec::new, |(_, before)| {
                    [missed_changes(before, &state), unrested_vips(before, &state)].concat()
                });
                seen.states.insert(revision, Arc::clone(&state));
                drop(seen);
                self.trace.note(manager_name, format!("revision {revision}"));
                let unsound = state.check().into_iter().map(|violation| violation.0);
                for what in unsound.chain(created_too_early).chain(changes) {
                    self.trace.violated(manager_name, format!("revision {revision}: {what}"));
                }
            }
        }
    }

    pub(super) fn newest(&self) -> Arc<State> {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.states.values().next_back().cloned().unwrap_or_default()
    }

    pub(super) fn figures(&self) -> Figures {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).figures
    }
}

/// Returns the nodes whose assignments have changed although the state reported that the change
/// does not concern them.
fn missed_changes(before: &State, state: &State) -> Vec<String> {
    let concerned = before.concerned(state);
    let members = before.changed_members(state);
    let kept =
        state.attachments().filter(|it| members.as_ref().is_some_and(|all| !all.contains(&it.id)));
    let members = kept.filter(|it| before.member_item(it) != state.member_item(it));
    let passed_over = state.nodes().filter(|node| !concerned.includes(node.id));
    passed_over
        .filter(|node| before.assignments(node.id).items != state.assignments(node.id).items)
        .map(|node| format!("missed change for node {}", node.description.hostname))
        .chain(members.map(|it| format!("missed change of member {}", it.id)))
        .collect()
}

/// Returns the virtual addresses of services that were just removed, if they are free at once.
/// Clients that have cached the name would reach the next holder.
fn unrested_vips(before: &State, state: &State) -> Vec<String> {
    let recent = state.now().since(before.now()) < WRITE_TIME_MAX;
    let removed = before.services().filter(|it| recent && state.service(it.id).is_none());
    let vips = removed.flat_map(|service| &service.vips);
    let vips = vips.flat_map(|(network, all)| all.iter().map(move |vip| (*network, vip)));
    let unrested = vips.filter(|(id, vip)| {
        let rests =
            |network: &Arc<Network>| network.subnets.iter().any(|it| it.resting.contains_key(*vip));
        !state.network(*id).is_none_or(rests) && !state.is_taken(*id, vip)
    });
    unrested.map(|(_, vip)| format!("{vip} is free without a rest")).collect()
}

impl Seen {
    /// Returns tasks that were allowed to start too early: another task of the same slot may still run.
    fn created_too_early(&mut self, state: &State) -> Vec<String> {
        let mut found = Vec::new();
        let update_orders = state.services().map(|service| (service.id, service.spec.update.order));
        self.update_orders.extend(update_orders);
        for task in state.tasks() {
            // A held task counts from when it may start.
            if (task.held && task.is_live()) || !self.tasks.insert(task.id) {
                continue;
            }
            let others = state.tasks_of(task.service).filter(|other| {
                other.id != task.id
                    && other.slot == task.slot
                    && other.meta.created <= task.meta.created
            });
            for other in others {
                self.figures.replacements += 1;
                let order = self.update_orders.get(&task.service).copied();
                if !may_be_replaced(state, order, other, task) {
                    let node = other.node.and_then(|node| state.node(node));
                    let node = node.map(|node| (node.state, node.since));
                    found.push(format!("{task:?} was created while {other:?} may run on {node:?}"));
                }
            }
        }
        found
    }
}

/// Returns whether `next` may be created in the slot of `task`. This is so if `task` has ended, if
/// its node is down, if `next` is held until then, or if the service starts successors first.
fn may_be_replaced(state: &State, order: Option<UpdateOrder>, task: &Task, next: &Task) -> bool {
    let replaced = next.held || order == Some(UpdateOrder::StartFirst);
    let Some(node) = task.node else {
        // A task without a node must never get one from now on.
        return !task.is_live() || replaced;
    };
    let given_up = state.node(node).is_none_or(|node| {
        // A node that has just returned was still down when the decision was made.
        node.state == NodeState::Down || node.since + WRITE_TIME_MAX >= next.meta.created
    });
    task.status.state.is_final() || given_up || replaced
}
