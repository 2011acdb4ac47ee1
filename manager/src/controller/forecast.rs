//! Cost of a service's changed spec, assuming that no task fails.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use weft_model::{
    Command, Desired, Service, State, Task, TaskState,
    command::TaskReport,
    object::{PendingReason, UpdateState},
    spec::UpdateOrder,
};

use super::{
    draft::Draft,
    orchestrator::{is_misplaced, is_unwanted},
    run_rounds,
    slots::{fills, runs, wanted_slots},
};
use crate::ids::IdSource;

/// Numbers of tasks, and the course of the update.
pub(crate) struct Forecast {
    pub replaced: usize,
    pub added: usize,
    pub removed: usize,
    pub batches: usize,
    /// Fewest running tasks at any time.
    pub min_running: usize,
    /// Sum of the delays and the final monitoring period.
    pub waiting: Duration,
    /// Reason why a new task would not start.
    pub pending: Option<PendingReason>,
}

/// Returns the cost for a state in which the service already has its new spec.
pub(crate) fn of(state: &State, service: &Service, ids: &mut dyn IdSource) -> Forecast {
    let config = service.update_config();
    let outdated = |task: &Task| task.spec_version != service.spec_version;
    let misplaced = |task: &Task| is_misplaced(state, service, task);
    let live = state.tasks_of(service.id).filter(|task| fills(state, task));
    let (removed, kept): (Vec<_>, Vec<_>) = live.partition(|task| {
        is_unwanted(state, service, task.slot)
            || (service.spec.mode.is_job() && outdated(task))
            || (service.spec.mode.replicas().is_none() && misplaced(task))
    });
    let completed = state.tasks_of(service.id).filter(|task| service.is_completed_by(task));
    let filled: BTreeSet<_> = kept.iter().copied().chain(completed).map(|task| task.slot).collect();
    let rolls = service.update.as_ref().is_some_and(|update| {
        matches!(update.state, UpdateState::Updating | UpdateState::RollbackStarted)
    });
    let replaced: Vec<_> = kept.iter().copied().filter(|task| rolls && outdated(task)).collect();
    // Misplaced tasks are stopped at once, not in batches.
    let rolled = replaced.iter().filter(|task| !misplaced(task)).count();
    let running = kept.iter().filter(|task| runs(task) && !misplaced(task)).count();
    let batch =
        if config.parallelism == 0 { rolled } else { rolled.min(config.parallelism as usize) };
    let batches = rolled.div_ceil(batch.max(1)) + usize::from(rolled < replaced.len());
    let stop_first = config.order == UpdateOrder::StopFirst;
    let at_the_end = pending(state, service, &[&removed[..], &replaced[..]].concat(), ids);
    // New tasks that start first need room beside the old ones.
    let at_the_start = if stop_first { None } else { pending(state, service, &removed, ids) };
    Forecast {
        replaced: replaced.len(),
        added: wanted_slots(state, service).iter().filter(|slot| !filled.contains(slot)).count(),
        removed: removed.len(),
        batches,
        min_running: running.saturating_sub(if stop_first { batch } else { 0 }),
        waiting: batches
            .checked_sub(1)
            .map_or(Duration::ZERO, |delays| config.delay * delays as u32 + config.final_watch()),
        pending: at_the_end.or(at_the_start),
    }
}

/// Runs the controllers as if the `ended` tasks were gone, and returns why a task stays pending.
fn pending(
    state: &State,
    service: &Service,
    ended: &[&Arc<Task>],
    ids: &mut dyn IdSource,
) -> Option<PendingReason> {
    let mut draft = Draft::new(state, state.now());
    for task in ended {
        draft.decide(Command::Stop { task: task.id, desired: Desired::Shutdown });
        let Some(node) = task.node else { continue };
        let report = TaskReport {
            task: task.id,
            state: TaskState::Shutdown,
            message: String::new(),
            error: String::new(),
            exit_code: None,
            pid: 0,
            released: true,
            unhealthy: false,
        };
        draft.decide(Command::Report { node, reports: vec![report] });
    }
    run_rounds(&mut draft, ids);
    let new =
        draft.state().tasks_of(service.id).filter(|task| task.spec_version == service.spec_version);
    new.filter_map(|task| task.stuck.clone()).find(|pending| !pending.hint.is_empty())
}
