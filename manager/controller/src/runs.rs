//! Begins and ends the runs of scheduled jobs.
//!
//! The log says up to which time a schedule has been handled, so a new leader repeats nothing.

use std::{collections::BTreeSet, iter, time::Duration};

use weft_model::{
    Command, Desired, Service, State, Task, Time,
    object::{JobResult, SkipReason, Slot},
};

use crate::{
    draft::Draft,
    hold,
    slots::{is_away, is_current, is_ending},
};

/// Delay from which a missed time is not made up for: a nightly job must not run at noon.
const LATE: Duration = Duration::from_secs(3600);

/// Ends the run if nothing is left to do after its slots were filled, and handles the times that
/// have come.
pub(crate) fn advance(draft: &mut Draft, job: &Service, wanted: &BTreeSet<Slot>) {
    let Some(runs) = job.runs else { return };
    let (id, now) = (job.id, draft.now());
    if !job.is_between_runs()
        && let Some(result) = result(draft.state(), job, wanted)
    {
        draft.decide(Command::EndJob { id, spec_version: job.spec_version, result });
    }
    let (Some(schedule), Some(next)) = (&job.spec.schedule, job.next_run()) else { return };
    if next > now {
        return draft.wake(next);
    }
    if hold::awaited_by_schedule(draft.state(), job).is_some() && now.since(next) < LATE {
        return draft.wake(next + LATE);
    }
    let first = schedule.next(runs.handled.max(now - LATE));
    let recent = iter::successors(first, |time| schedule.next(*time));
    let skip = |due, reason| Command::SkipJob { id, due, reason };
    // A time comes again after the clock was set back.
    let has_run = |due: Time| {
        let end = schedule.next(due).map_or(due + LATE, |next| next.min(due + LATE));
        runs.last.is_some_and(|run| (due..end).contains(&run.started))
    };
    let due = recent.take_while(|time| *time <= now).last();
    draft.decide(match due.filter(|due| draft.state().rewound().is_none() || !has_run(*due)) {
        None => skip(next, SkipReason::Late),
        Some(due) if job.stopped || job.spec.mode.replicas() == Some(0) => {
            skip(due, SkipReason::NoReplicas)
        }
        Some(due) if busy_task(draft.state(), job).is_some() => skip(due, SkipReason::Busy),
        Some(due) if hold::awaited_by_schedule(draft.state(), job).is_some() => {
            skip(due, SkipReason::Late)
        }
        due @ Some(_) => Command::RunJob { id, due },
    });
}

/// Returns a task that a new run would cut short. One that waits for a retry or has no node does
/// not count, so that a run that cannot succeed gives way to the next.
pub fn busy_task<'a>(state: &'a State, job: &Service) -> Option<&'a Task> {
    let open = state.tasks_of(job.id).filter(|task| !task.status.state.is_final());
    open.map(|task| &**task).find(|task| match task.node {
        Some(_) => !is_away(state, task),
        None => task.attempt == 0 && task.stuck.is_none(),
    })
}

fn result(state: &State, job: &Service, wanted: &BTreeSet<Slot>) -> Option<JobResult> {
    let tasks = || state.tasks_of(job.id);
    if tasks().any(|task| task.is_live() || is_ending(state, task)) {
        return None;
    }
    let done: BTreeSet<_> =
        tasks().filter(|task| job.is_completed_by(task)).map(|task| task.slot).collect();
    let mut tried = tasks().filter(|task| is_current(job, task) && task.desired != Desired::Remove);
    let is_complete =
        !done.is_empty() && done.is_superset(wanted) && tried.all(|task| done.contains(&task.slot));
    Some(if is_complete { JobResult::Complete } else { JobResult::Failed })
}
