//! The controllers: pure functions from the state and the time to commands.
//!
//! Each controller looks only at the current state, not at its history, so a new leader has nothing
//! to rebuild. They run one after the other on one [`Draft`], to which every decision is applied
//! immediately, and all decisions become one log entry: everything that a service needs to start is
//! decided in a single run.
//!
//! The API shares some of these functions: [`choose`] for new networks, [`forecast`] and
//! [`rebalance`] for plans, [`runs`] for jobs, [`affinity`] for warnings, [`moves`] for drains,
//! [`volumes`] for bindings, [`guards`] for every change, [`rollback`] and [`route_moves`] for releases, and [`templates`] and [`secrets`] for what a node is sent.

#![forbid(unsafe_code)]

pub mod affinity;
mod allocator;
mod bind;
pub mod choose;
pub mod clearance;
mod constraints;
pub mod crowding;
pub mod default_network;
mod draft;
pub mod fill;
mod filter;
mod first_batch;
#[doc(hidden)]
pub mod fixtures;
pub mod forecast;
pub mod guards;
pub mod hold;
mod host_paths;
pub mod hosts;
pub mod ids;
pub mod ingress;
pub mod inherit;
mod jobs;
pub mod keys;
mod load;
pub mod members;
pub mod moves;
mod orchestrator;
mod origin;
pub mod plain;
mod reaper;
pub mod rebalance;
pub mod release;
mod replace;
mod restart;
pub mod rollback;
mod rollout;
mod root;
pub mod route_moves;
pub mod runs;
mod scale;
mod scheduler;
pub mod secrets;
mod sidecar;
mod slots;
mod spread;
mod standing;
mod start_order;
pub mod stop;
pub mod templates;
#[cfg(test)]
mod tests;
pub mod update;
pub mod volumes;

use std::collections::BTreeSet;

use weft_model::{Command, ServiceId, State, Time, state::Pair};

use crate::ids::IdSource;
use draft::Draft;

/// Maximum number of rounds on one draft. Each round advances every task by one step, and a task
/// takes four steps to be assigned to a node. The next run continues.
const ROUNDS: usize = 8;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Step {
    /// Commands in order; each is valid in the state after the earlier ones.
    pub commands: Vec<Command>,
    /// Time of the next run if nothing changes before, for example the end of a back-off.
    pub wake_at: Option<Time>,
}

pub fn step(state: &State, now: Time, ids: &mut dyn IdSource) -> Step {
    let mut draft = Draft::new(state, now);
    run_rounds(&mut draft, ids);
    draft.finish()
}

/// Runs the controllers on the services that may need a decision: those that have changed since the
/// previous run, and those that it decided on, in case its commands were never applied.
#[derive(Default)]
pub struct Incremental {
    /// The state of an earlier run, and the services that needed commands in it.
    checked: Option<(State, BTreeSet<ServiceId>)>,
    /// `None`: no release waits for a judgement.
    pub clearances: Option<std::sync::Arc<clearance::Clearances>>,
    /// `None`: all nodes have always been heard.
    pub contacts: Option<std::sync::Arc<clearance::Contacts>>,
}

impl Incremental {
    /// Like [`step`]. The caller must keep the wake-up times of earlier steps, and start with a new
    /// value when one is due.
    pub fn step(&mut self, state: &State, now: Time, ids: &mut dyn IdSource) -> Step {
        let mut draft = Draft::new(state, now);
        draft.clearances.clone_from(&self.clearances);
        draft.contacts.clone_from(&self.contacts);
        draft.scope = self.checked.as_ref().and_then(|(checked, unsettled)| {
            let mut scope = &changed_services(checked, state)? | unsettled;
            scope.extend([checked, state].into_iter().flat_map(affinity::involved));
            for known in [checked, state] {
                let services = Vec::from_iter(scope.iter().filter_map(|id| known.service(*id)));
                scope.extend(
                    services
                        .iter()
                        .flat_map(|service| known.fellows(service))
                        .map(|fellow| fellow.id),
                );
            }
            let changed = scope.iter().flat_map(|id| [checked, state].map(|it| it.service(*id)));
            if changed.flatten().any(|it| hold::is_step(it)) {
                let may_wait = state.services().filter(|service| {
                    service.update_in_progress().is_some() || service.runs.is_some()
                });
                scope.extend(may_wait.map(|service| service.id));
            }
            if scope.iter().any(|id| checked.service(*id).is_some_and(|service| service.stopped)) {
                scope.extend(stop::stopping(state).map(|service| service.id));
            }
            Some(scope)
        });
        run_rounds(&mut draft, ids);
        // Other services may need commands too if the draft was full, or if it has created a
        // network that they use and its commands are lost.
        let is_whole = !draft.is_full()
            && state.changed_networks(draft.state()).iter().all(|it| it.old.is_some());
        if let Some(unsettled) = changed_services(state, draft.state()).filter(|_| is_whole) {
            self.checked = Some((state.clone(), unsettled));
        }
        draft.finish()
    }
}

/// Returns the services that differ or whose tasks do; `None` if the change concerns all services.
fn changed_services(old: &State, new: &State) -> Option<BTreeSet<ServiceId>> {
    let ingress = |state: &State| Vec::from_iter(state.ingress_networks().map(|it| it.id));
    if !old.has_same_cluster(new)
        || ingress(old) != ingress(new)
        || !old.changed_nodes(new).is_empty()
        || !old.has_same_volumes(new)
    {
        return None;
    }
    let (services, tasks) = (old.changed_services(new), old.changed_tasks(new));
    let services = services.iter().flat_map(Pair::any).map(|service| service.id);
    Some(services.chain(tasks.iter().flat_map(Pair::any).map(|task| task.service)).collect())
}

fn run_rounds(draft: &mut Draft, ids: &mut dyn IdSource) {
    for _ in 0..ROUNDS {
        let decided = draft.decisions();
        draft.forget_wakes();
        ingress::run(draft, ids);
        default_network::run(draft, ids);
        bind::run(draft);
        moves::run(draft, ids);
        update::run(draft);
        route_moves::run(draft);
        orchestrator::run(draft, ids);
        allocator::run(draft, ids);
        scheduler::run(draft);
        // After the scheduler, whose newest reasons it goes by.
        replace::run(draft, ids);
        members::explain(draft);
        reaper::run(draft);
        root::run(draft);
        if draft.decisions() == decided || draft.is_full() {
            break;
        }
    }
}
