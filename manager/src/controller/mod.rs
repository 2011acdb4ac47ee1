//! The controllers: pure functions from the state and the time to commands.
//!
//! Each controller looks only at the current state, not at its history, so a new leader has nothing
//! to rebuild. They run one after the other on one [`Draft`], to which every decision is applied
//! immediately, and all decisions become one log entry: everything that a service needs to start is
//! decided in a single run.

mod allocator;
mod draft;
mod fill;
mod filter;
pub(crate) mod forecast;
pub(crate) mod ingress;
mod jobs;
pub(crate) mod keys;
mod orchestrator;
mod reaper;
mod root;
mod scheduler;
mod slots;
mod start_order;
#[cfg(test)]
mod tests;
mod update;

use weft_model::{Command, State, Time, state::Pair};

use crate::ids::IdSource;
use draft::Draft;

/// Maximum number of rounds on one draft. Each round advances every task by one step, and a task
/// takes four steps to be assigned to a node. The next run continues.
const ROUNDS: usize = 8;

/// Decisions of the controllers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Step {
    /// Commands in order; each is valid in the state after the earlier ones.
    pub commands: Vec<Command>,
    /// Time of the next run if nothing changes before, for example the end of a back-off.
    pub wake_at: Option<Time>,
}

/// Runs all controllers on the state.
pub fn step(state: &State, now: Time, ids: &mut dyn IdSource) -> Step {
    let mut draft = Draft::new(state, now);
    run_rounds(&mut draft, ids);
    draft.finish()
}

/// Like [`step`], but skips the services that are the same as in `settled`, a state that needed no
/// commands. The caller must keep the wake-up time of that earlier step.
pub(crate) fn step_since(
    settled: &State,
    state: &State,
    now: Time,
    ids: &mut dyn IdSource,
) -> Step {
    let mut draft = Draft::new(state, now);
    if settled.cluster() == state.cluster() && settled.changed_nodes(state).is_empty() {
        let (services, tasks) = (settled.changed_services(state), settled.changed_tasks(state));
        let services = services.iter().flat_map(Pair::any).map(|service| service.id);
        let owners = tasks.iter().flat_map(Pair::any).map(|task| task.service);
        draft.scope = Some(services.chain(owners).collect());
    }
    run_rounds(&mut draft, ids);
    draft.finish()
}

fn run_rounds(draft: &mut Draft, ids: &mut dyn IdSource) {
    for _ in 0..ROUNDS {
        let decided = draft.decisions();
        draft.forget_wakes();
        ingress::run(draft, ids);
        orchestrator::run(draft, ids);
        update::run(draft, ids);
        allocator::run(draft, ids);
        scheduler::run(draft);
        reaper::run(draft);
        root::run(draft);
        if draft.decisions() == decided || draft.is_full() {
            break;
        }
    }
}
