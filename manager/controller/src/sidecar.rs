//! Tasks that share the network namespace of another service's task, their owner.

use weft_model::{State, Task};

use crate::slots::{fills, has_started};

fn owners<'a>(state: &'a State, task: &Task) -> impl Iterator<Item = &'a Task> {
    let service = state.service_named(&task.container.network_of);
    let tasks = service.into_iter().flat_map(|it| state.tasks_of(it.id));
    tasks.map(|it| &**it).filter(|it| it.is_live() && has_started(it))
}

/// Returns whether a task has no namespace to join, or two while its owner is replaced.
pub(crate) fn waits(state: &State, task: &Task) -> bool {
    !task.container.network_of.is_empty()
        && owners(state, task).filter(|it| fills(state, it)).count() != 1
}

/// Returns whether the owner of a placed task has gone, and the network with it.
pub(crate) fn is_stranded(state: &State, task: &Task) -> bool {
    let since = task.ran_since.unwrap_or(task.status.since);
    !task.container.network_of.is_empty()
        && task.node.is_some()
        && !owners(state, task).any(|it| it.node == task.node && it.meta.created <= since)
}
