//! The failures of a service's tasks and the progress of its update, in words. Clients use them too.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use weft_model::{id::SHORT, object::TaskStatus};
use weft_proto::{
    facts::{
        service::is_job,
        task::{is_wanted, reason, runs, state, state_of},
        time::timestamp,
    },
    v1::{self, DesiredState, TaskState},
    well_known::Timestamp as ProtoTimestamp,
};

/// Number of failures in a row from which a running task has to prove itself.
const REPEATED: u32 = 2;
/// Minimum time for that; otherwise it takes twice the life of its predecessor.
const PROOF: SignedDuration = SignedDuration::from_secs(2);
/// A task that ran this long was healthy, so its failure is the first in a row.
const HEALTHY: SignedDuration = SignedDuration::from_secs(60);
/// A task that exits with 0 after this time may be meant to be restarted.
const PERIODIC: SignedDuration = SignedDuration::from_secs(10);
/// How long a rollback is worth a note.
const LATELY: SignedDuration = SignedDuration::from_mins(10);

pub fn has_failed(task: &v1::Task) -> bool {
    matches!(state_of(task), TaskState::Failed | TaskState::Rejected)
}

/// Identifies the slot of a task; tasks of global services are identified by node.
pub fn slot(task: &v1::Task) -> (u32, &str) {
    (task.slot, if task.slot == 0 { &task.node_id } else { "" })
}

/// Returns the error of a finished task, or how it ended.
pub fn end_reason(task: &v1::Task) -> String {
    let text = reason(task);
    if !text.is_empty() {
        return text;
    }
    let status = task.status.clone().unwrap_or_default();
    match (status.exit_code, status.message.is_empty()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, false) => status.message,
        (None, true) => state(status.state()).to_owned(),
    }
}

/// Returns the state of an update with its cause.
pub fn update_text(status: &v1::UpdateStatus) -> String {
    let (words, last_of_message) = match status.state.as_str() {
        "paused" => ("the update is paused", "paused"),
        "rollback_paused" => ("the rollback is paused", "paused"),
        "rollback_completed" => ("rolled back", "completed"),
        "rollback_started" => ("rollback in progress", "progress"),
        _ => return status.message.clone(),
    };
    // Most messages begin with the state in other words.
    match status.message.split_once(last_of_message) {
        Some((start, cause)) if !start.contains(':') => format!("{words}{cause}"),
        _ => format!("{words}: {}", status.message),
    }
}

/// Returns the status of an update or rollback that is in progress or paused.
pub fn unfinished_update(service: &v1::Service) -> Option<&v1::UpdateStatus> {
    let status = service.update_status.as_ref()?;
    (!status.state.is_empty() && !status.state.ends_with("completed")).then_some(status)
}

/// Returns a few words about an unfinished update, such as `updating, 0 of 3 done, web.1 failed 6
/// times`.
pub fn update_progress(service: &v1::Service, tasks: &[&v1::Task], now: Timestamp) -> String {
    let state = unfinished_update(service).map_or("", |status| &status.state).replace('_', " ");
    let state = if service.rebalancing && state == "updating" { "rebalancing" } else { &state };
    let failure = failure(service, tasks, now).map(|it| format!(", {}", it.count()));
    format!("{state}, {}{}", updated(service, tasks), failure.unwrap_or_default())
}

/// Returns the number of slots in which a task of the current spec runs.
pub fn updated_slots(service: &v1::Service, tasks: &[&v1::Task]) -> usize {
    let new = tasks.iter().filter(|task| task.spec_version == service.spec_version && runs(task));
    BTreeSet::from_iter(new.map(|task| slot(task))).len()
}

pub(crate) fn updated(service: &v1::Service, tasks: &[&v1::Task]) -> String {
    // All tasks of a rebalance have the current spec.
    let verb = if service.rebalancing { "running" } else { "done" };
    format!("{} of {} {verb}", updated_slots(service, tasks), service.desired_tasks)
}

pub(crate) fn recent_rollback(service: &v1::Service, now: Timestamp) -> Option<&v1::UpdateStatus> {
    service.update_status.as_ref().filter(|it| {
        it.state == "rollback_completed"
            && now.duration_since(time(it.completed_at.as_ref())) < LATELY
    })
}

/// Returns whether an update has paused on request.
pub fn is_canary(status: &v1::UpdateStatus) -> bool {
    status.state == "paused" && status.pause_after > 0
}

/// Returns the number of slots whose task has exited with 0, and is not meant to be restarted.
pub(crate) fn finished(service: &v1::Service, tasks: &[&v1::Task]) -> usize {
    let policy = service.spec.as_ref().and_then(|spec| spec.restart).unwrap_or_default();
    let may_end =
        matches!(policy.condition(), v1::RestartCondition::None | v1::RestartCondition::OnFailure);
    let is_done = |task: &&v1::Task| {
        may_end
            && task.spec_version == service.spec_version
            && state_of(task) == TaskState::Complete
            && !was_stopped_on_node(task)
    };
    last_of_slots(tasks).filter(is_done).count()
}

/// Returns the task of each slot that is wanted and has not ended, or else the last one to end.
pub(crate) fn last_of_slots<'a>(tasks: &[&'a v1::Task]) -> impl Iterator<Item = &'a v1::Task> {
    let mut kept = tasks.to_vec();
    kept.retain(|task| task.desired_state() != DesiredState::Remove);
    kept.sort_by_key(|task| (is_wanted(task) && state_of(task) <= TaskState::Running, since(task)));
    BTreeMap::from_iter(kept.into_iter().map(|task| (slot(task), task))).into_values()
}

pub(crate) fn was_stopped_on_node(task: &v1::Task) -> bool {
    task.status.as_ref().is_some_and(|status| status.message == TaskStatus::STOPPED_ON_NODE)
}

/// The last failure in a slot that has not recovered.
pub(crate) struct Failure<'a> {
    pub task: &'a v1::Task,
    /// Number of failures in a row.
    times: u32,
}

impl Failure<'_> {
    pub fn count(&self) -> String {
        let verb = if has_failed(self.task) { "failed" } else { "exited" };
        match self.times {
            1 => format!("{} {verb}", self.task.name),
            times => format!("{} {verb} {times} times", self.task.name),
        }
    }

    /// The name of the task would stand for its successor.
    pub fn look(&self, ps: &str) -> String {
        match self.task.started_at.is_some()
            || self.task.status.as_ref().is_some_and(|it| it.exit_code.is_some())
        {
            true => format!("weft logs {:.SHORT$}", self.task.id),
            false => ps.to_owned(),
        }
    }
}

/// Returns the most frequent failure of the service's current spec.
pub(crate) fn failure<'a>(
    service: &v1::Service,
    tasks: &[&'a v1::Task],
    now: Timestamp,
) -> Option<Failure<'a>> {
    failure_of(service, service.spec_version, tasks, now)
}

pub(crate) fn failure_of<'a>(
    service: &v1::Service,
    spec_version: u64,
    tasks: &[&'a v1::Task],
    now: Timestamp,
) -> Option<Failure<'a>> {
    let mut slots: BTreeMap<_, Vec<&v1::Task>> = BTreeMap::new();
    for task in tasks.iter().copied().filter(|task| task.spec_version == spec_version) {
        slots.entry(slot(task)).or_default().push(task);
    }
    let is_short = service.running_tasks < service.desired_tasks;
    let is_open = is_short || unfinished_update(service).is_some();
    // The history of a slot that is no longer needed has no wanted task either.
    let needed = slots.values().filter(|tasks| is_open || tasks.iter().any(|task| is_wanted(task)));
    let is_job = service.spec.as_ref().is_some_and(is_job);
    needed
        .filter_map(|tasks| failure_in(tasks, is_job, now))
        .max_by_key(|it| (it.times, since(it.task)))
}

fn failure_in<'a>(slot: &[&'a v1::Task], is_job: bool, now: Timestamp) -> Option<Failure<'a>> {
    let ended = slot.iter().copied().filter(|task| state_of(task) > TaskState::Running);
    let last = ended.max_by_key(|task| since(task))?;
    let is_restarted =
        slot.iter().any(|task| is_wanted(task) && state_of(task) <= TaskState::Running);
    let life = last.started_at.as_ref().map(|start| since(last).duration_since(time(Some(start))));
    let life = life.unwrap_or_default();
    let keeps_exiting =
        state_of(last) == TaskState::Complete && is_restarted && !is_job && life < PERIODIC;
    if last.desired_state() == DesiredState::Remove || !(has_failed(last) || keeps_exiting) {
        return None;
    }
    let times = if life < HEALTHY { last.attempt + 1 } else { 1 };
    let proof = life.saturating_mul(2).clamp(PROOF, HEALTHY);
    let is_proven = |task: &v1::Task| {
        times < REPEATED || last.started_at.is_none() || now.duration_since(since(task)) >= proof
    };
    let has_recovered = slot.iter().any(|task| runs(task) && is_proven(task));
    (!has_recovered).then_some(Failure { task: last, times })
}

/// Returns the time at which a task has reached its state.
pub fn since(task: &v1::Task) -> Timestamp {
    time(task.status.as_ref().and_then(|status| status.since.as_ref()))
}

pub(crate) fn time(time: Option<&ProtoTimestamp>) -> Timestamp {
    time.and_then(timestamp).unwrap_or_default()
}
