//! Cost of a service's changed spec, assuming that no task fails.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use weft_model::{
    Command, Desired, Node, Service, State, Task, TaskState,
    command::TaskReport,
    command::UpdateKind,
    object::{PendingReason, Slot},
    spec::UpdateOrder,
    stack,
};

use crate::ids::IdSource;
use crate::{
    affinity::Conflict,
    draft::Draft,
    filter::{self, FilterReason},
    orchestrator, rollout, run_rounds,
    slots::{awaits_node, fills, is_current, matches_spec, may_stay, must_move, node_of, serves},
    volumes::{self, Home},
};

/// Numbers of tasks, and the course of the update.
pub struct Forecast {
    pub replaced: usize,
    pub added: usize,
    pub removed: usize,
    pub batches: usize,
    /// Fewest running tasks at any time.
    pub min_running: usize,
    /// Sum of the delays and the monitoring periods.
    pub waiting: Duration,
    /// Reason why a new task would not start.
    pub pending: Option<PendingReason>,
}

/// Returns the cost for a state in which the service already has its new spec.
pub fn of(state: &State, service: &Service, ids: &mut dyn IdSource) -> Forecast {
    let (state, service) = &after_its_jobs(state, service);
    let config = service.update_config();
    let mut draft = draft_of(state, service);
    orchestrator::run(&mut draft, ids);
    let next = draft.state();
    let is_excluded = |task: &Task| {
        let excludes = |node: &Arc<_>| !matches_spec(next, service, node);
        matches!(task.slot, Slot::Node(_)) && node_of(next, task).is_some_and(excludes)
    };
    let filled = |state: &State| -> BTreeSet<Slot> {
        let tasks = state.tasks_of(service.id);
        tasks.filter(|task| fills(state, task)).map(|task| task.slot).collect()
    };
    let present = state.tasks_of(service.id).filter(|task| fills(state, task));
    let (removed, kept): (Vec<_>, Vec<_>) =
        present.filter_map(|it| next.task(it.id)).partition(|task| {
            let ends = service.spec.mode.is_job() || task.desired == Desired::Remove;
            (ends && !task.is_live()) || is_excluded(task)
        });
    let stays = |task: &&Arc<Task>| task.is_live() && may_stay(next, service, task);
    let replaced: Vec<_> = kept.iter().copied().filter(|task| !stays(task)).collect();
    let batch = match config.parallelism {
        0 => replaced.len(),
        most => replaced.len().min(most as usize),
    };
    let batches = replaced.len().div_ceil(batch.max(1));
    let stops_first = config.order == UpdateOrder::StopFirst
        || replaced.iter().any(|task| volumes::overlap::is_refused(next, service, task.slot));
    let running = kept.iter().filter(|task| serves(next, task)).count();
    let kept_slots: BTreeSet<_> = kept.iter().map(|task| task.slot).collect();
    let added = match service.spec.mode.replicas() {
        _ if service.is_between_runs() => 0,
        Some(replicas) if service.spec.mode.is_job() => {
            let done = next.tasks_of(service.id).filter(|task| service.is_completed_by(task));
            (replicas as usize).saturating_sub(kept_slots.len() + done.count())
        }
        _ => filled(next).difference(&kept_slots).count(),
    };
    let at_the_end = pending(state, service, &[&removed[..], &replaced[..]].concat(), ids);
    Forecast {
        replaced: replaced.len(),
        added,
        removed: removed.len(),
        batches,
        min_running: running.saturating_sub(if stops_first { batch } else { 0 }),
        waiting: match batches as u32 {
            0 => Duration::ZERO,
            1 => config.first_watch().max(config.final_watch()),
            batches => {
                let first = config.first_watch().max(config.delay);
                first + config.delay * (batches - 2) + config.final_watch()
            }
        },
        // Successors need room beside the tasks that are replaced later.
        pending: at_the_end.or_else(|| pending(state, service, &removed, ids)),
    }
}

/// Returns why the update of a replicated service cannot replace even one of its serving tasks.
pub fn obstacle(state: &State, service: &Service, ids: &mut dyn IdSource) -> Option<PendingReason> {
    service.update_in_progress().and(service.spec.mode.replicas())?;
    let (state, service) = &after_its_jobs(state, service);
    let mut draft = draft_of(state, service);
    run_rounds(&mut draft, ids);
    let next = draft.state();
    let old: BTreeSet<_> = rollout::leaving(next, service)
        .filter(|task| serves(next, task) && !must_move(next, service, task))
        .map(|task| task.slot)
        .collect();
    let successors = || {
        let new = next.tasks_of(service.id).filter(|it| it.is_live() && is_current(service, it));
        new.filter(|task| old.contains(&task.slot))
    };
    // Tasks that are stopping may free what is missing.
    let may_pass = awaits_node(next, service)
        || next.tasks_of(service.id).any(|task| !task.is_live() && !task.released);
    if may_pass || successors().any(|task| task.stuck.is_none()) {
        return None;
    }
    successors().filter_map(|task| task.stuck.clone()).find(|pending| !pending.hint.is_empty())
}

/// Returns a warning for each service that has to leave a node, and has no other to go to.
pub fn evictions(state: &State, node: &Node) -> Vec<String> {
    let warning = |task: &Task| {
        let service = state.service(task.service).filter(|it| !it.spec.mode.is_job())?;
        let moves = matches!(task.slot, Slot::Replica(_))
            && must_move(state, service, task)
            && volumes::home(state, service, task.slot) == Home::Anywhere;
        // A service that the task runs beside has to move too.
        let fits = |other: &Arc<Node>| {
            matches!(
                filter::check(state, service, task, other),
                Ok(()) | Err(FilterReason::Affinity(Conflict::Absent(_)))
            )
        };
        (moves && !state.nodes().any(fits)).then(|| {
            let (name, host) = (&service.spec.name, &node.description.hostname);
            format!("no other node can take the tasks of service {name}; those on {host} stop")
        })
    };
    let running = state.tasks_on(node.id).filter(|task| task.is_ready());
    running.filter_map(|task| warning(task)).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Returns the state and the service as if the update had no job to wait for.
fn after_its_jobs(state: &State, service: &Service) -> (State, Service) {
    let (mut draft, id) = (draft_of(state, service), service.id);
    if crate::hold::awaited(state, service).is_some() {
        let (mut spec, vips) = (Arc::clone(&service.spec), service.vips.clone());
        Arc::make_mut(&mut spec).labels.remove(stack::DEPENDS_ON);
        draft.decide(Command::UpdateService {
            id,
            expect: None,
            spec,
            vips,
            kind: UpdateKind::Supersede,
        });
    }
    (draft.state().clone(), draft.state().service(id).map_or(service, |it| it).clone())
}

fn draft_of(state: &State, service: &Service) -> Draft {
    let mut draft = Draft::new(state, state.now());
    draft.scope = Some([service.id].into());
    draft
}

/// Runs the controllers as if the `ended` tasks were gone, and returns why a task stays pending.
fn pending(
    state: &State,
    service: &Service,
    ended: &[&Arc<Task>],
    ids: &mut dyn IdSource,
) -> Option<PendingReason> {
    let mut draft = draft_of(state, service);
    ended.iter().for_each(|task| assume_ended(&mut draft, task));
    run_rounds(&mut draft, ids);
    let new = draft.state().tasks_of(service.id).filter(|task| is_current(service, task));
    new.filter_map(|task| task.stuck.clone()).find(|pending| !pending.hint.is_empty())
}

/// Stops a task in a draft that is only looked at, and reports its end.
pub(crate) fn assume_ended(draft: &mut Draft, task: &Task) {
    draft.decide(Command::Stop { task: task.id, desired: task.desired.max(Desired::Shutdown) });
    let Some(node) = task.node else { return };
    let report = TaskReport {
        task: task.id,
        state: TaskState::Shutdown,
        message: String::new(),
        error: String::new(),
        exit_code: None,
        pid: 0,
        released: true,
        unhealthy: false,
        prepared: false,
        unready: false,
        primary: false,
    };
    draft.decide(Command::Report { node, reports: vec![report] });
}
