//! Passes the files of a task in a Compose project to its successor, while their settings and their
//! node are the same. To users, that is a restart of one container.

use std::sync::Arc;

use weft_model::{Command, Desired, NodeId, Service, State, Task, spec::Availability};

use crate::{
    draft::Draft,
    slots::{fills, node_of},
    volumes::has_started,
};

/// Returns the task of a slot that has run last, if a successor may inherit its files.
pub(crate) fn last_run<'a>(
    state: &State,
    service: &Service,
    slot: &'a [Arc<Task>],
) -> Option<&'a Task> {
    if !service.spec.keeps_files() {
        return None;
    }
    let started = slot.iter().filter(|task| task.desired != Desired::Remove && has_started(task));
    let last =
        started.max_by_key(|task| (fills(state, task), task.status.since, task.meta.created))?;
    (last.force_update >= service.spec.recreated).then_some(last)
}

/// Returns the task whose files `new` gets if it is assigned to the same node.
pub(crate) fn source<'a>(
    state: &State,
    service: &Service,
    new: &Task,
    slot: &'a [Arc<Task>],
) -> Option<&'a Task> {
    last_run(state, service, slot).filter(|old| {
        let overlaps = old.is_live() && !new.held;
        !overlaps
            && old.container == new.container
            && old.networks == new.networks
            && old.ports == new.ports
    })
}

/// Returns whether the next task of a slot is a restart, which cannot run beside its predecessor.
pub(crate) fn is_restart(state: &State, service: &Service, slot: &[Arc<Task>]) -> bool {
    last_run(state, service, slot).is_some_and(|old| {
        old.force_update != service.spec.force_update && state.has_settings(old, &service.spec)
    })
}

/// Records what a task inherits on the node that it is about to get.
pub(crate) fn decide(draft: &mut Draft, new: &Task, source: Option<&Task>, node: NodeId) {
    let from =
        source.filter(|old| old.node == Some(node)).map(|old| old.inherits.unwrap_or(old.id));
    if from != new.inherits {
        draft.decide(Command::Inherit { task: new.id, from });
    }
}

/// Returns why a restart of the service may not keep the files of its tasks.
pub fn notices(state: &State, service: &Service) -> Vec<String> {
    let slots = crate::slots::of(state, service);
    let last_runs = slots.values().filter_map(|slot| last_run(state, service, slot));
    let notice = |task: &Task| {
        let node = node_of(state, task)?;
        let takes_tasks = node.in_touch() && node.spec.availability != Availability::Drain;
        (!takes_tasks).then(|| {
            format!(
                "{} loses the files outside its volumes if it leaves {}, which takes no new tasks",
                task.name(),
                node.description.hostname
            )
        })
    };
    last_runs.filter_map(notice).collect()
}
