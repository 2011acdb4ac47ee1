//! Deletes ended tasks that are no longer needed.

use std::{collections::BTreeMap, sync::Arc};

use weft_model::{Command, Desired, ServiceId, Task, TaskId, object::Slot};

use crate::{draft::Draft, inherit, slots::was_retired, volumes::has_started};

/// Deletes tasks that were to be removed and have ended, and all but the newest tasks in each
/// slot's history.
pub(crate) fn run(draft: &mut Draft) {
    let limit = draft.state().cluster().map_or(0, |cluster| cluster.spec.task_history_limit);
    let mut slots: BTreeMap<(ServiceId, Slot), Vec<Arc<Task>>> = BTreeMap::new();
    let mut gone: Vec<TaskId> = Vec::new();
    for task in draft.tasks() {
        if task.desired == Desired::Remove {
            gone.push(task.id);
        } else {
            slots.entry((task.service, task.slot)).or_default().push(Arc::clone(task));
        }
    }
    for ((service, _), tasks) in &mut slots {
        let service = draft.state().service(*service);
        tasks.sort_by_key(|task| std::cmp::Reverse((task.meta.created, task.attempt, task.id)));
        // Always keep the last task of a slot, so that the reason of its end can be read.
        let mut kept = limit.max(1);
        // The history is also the record of recent restarts, and of the successes of a job.
        if let Some(service) = service.filter(|service| service.spec.restart.has_window()) {
            kept = kept.max(service.spec.restart.max_attempts.saturating_add(1));
        }
        let is_success = |task: &Task| service.is_some_and(|service| service.is_completed_by(task));
        // While its successors fail, a replaced task shows that the slot is part of a batch.
        let is_failing = tasks.iter().any(|task| task.attempt > 0 && task.is_live());
        let retired = tasks.iter().find(|task| is_failing && was_retired(task)).map(|task| task.id);
        // The last task that had the volumes shows where they are.
        let user = tasks.iter().find(|task| has_started(task));
        let user = user.filter(|task| !task.container.mounts.is_empty()).map(|task| task.id);
        // Its node would delete the files before the successor has them.
        let last_run = service.and_then(|service| inherit::last_run(draft.state(), service, tasks));
        let last_run = last_run.map(|task| task.id);
        let is_needed =
            |task: &Task| is_success(task) || [retired, user, last_run].contains(&Some(task.id));
        let old = tasks.iter().skip(kept as usize).filter(|task| !is_needed(task));
        gone.extend(old.map(|task| task.id));
    }
    for task in gone {
        let ended = draft
            .state()
            .task(task)
            .is_some_and(|task| task.status.state.is_final() && task.released && !task.is_live());
        if ended {
            draft.decide(Command::Forget { task });
        }
    }
}
