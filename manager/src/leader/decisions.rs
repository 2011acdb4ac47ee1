//! Logs each committed change of a task, node or release as one line, with its object and reason.

use std::sync::Arc;

use tracing::{info, warn};
use weft_model::{
    Desired, Node, Service, State, Task,
    object::{Cause, NodeState},
    spec::Availability,
};

use crate::{history::Next, shared::Core};

pub(super) async fn run(core: Arc<Core>) {
    let mut changes = core.history.watch();
    let mut before = core.history.newest();
    loop {
        let after = match core.history.after(before.revision()) {
            Next::Step(step) => step.after,
            Next::Lost => core.history.newest(),
            Next::Wait if changes.changed().await.is_ok() => continue,
            Next::Wait => return,
        };
        log_step(&core, &before, &after);
        before = after;
        tokio::task::yield_now().await;
    }
}

fn log_step(core: &Core, before: &State, after: &State) {
    for pair in before.changed_nodes(after) {
        log_node(pair.old, pair.new);
    }
    for pair in before.changed_services(after) {
        if let (Some(old), Some(new)) = (pair.old, pair.new) {
            log_service(old, new);
            if old.update != new.update {
                core.health.memory().services.note_update(after, new, core.clock.now());
            }
        }
    }
    for pair in before.changed_tasks(after) {
        let Some(task) = pair.new else { continue };
        log_task(after, pair.old, task);
        if task.status.state.is_final() {
            core.health.memory().services.note_end(task);
        }
    }
}

fn log_node(old: Option<&Arc<Node>>, new: Option<&Arc<Node>>) {
    let Some(known) = new.or(old) else { return };
    let node = &known.description.hostname;
    match (old, new) {
        (_, None) => info!(node, "removed a node"),
        (Some(old), Some(new)) if old.state != new.state => {
            info!(node, id = %new.id.short(), state = new.state.word(), reason = new.message, "node state changed");
        }
        (Some(old), Some(new)) if old.spec.availability != new.spec.availability => {
            info!(node, availability = ?new.spec.availability, "node availability changed on request");
        }
        _ => {}
    }
}

fn log_service(old: &Service, new: &Service) {
    let service = &new.spec.name;
    if let Some(update) = new.update.as_ref().filter(|_| old.update != new.update) {
        info!(
            service,
            state = update.state.word(),
            reason = update.message,
            "release state changed"
        );
    }
    let Some((before, runs)) = old.runs.zip(new.runs) else { return };
    if let Some((_, reason)) = runs.skipped.filter(|_| before.skipped != runs.skipped) {
        warn!(service, reason = reason.text(), "skipped a run of a job");
    }
    if let Some(result) = runs.last.filter(|_| before.last != runs.last).and_then(|run| run.result)
    {
        info!(service, ?result, "a run of a job has ended");
    }
}

fn log_task(state: &State, old: Option<&Arc<Task>>, new: &Task) {
    let task = new.name();
    let id = new.id.short();
    let node =
        new.node.and_then(|id| state.node(id)).map(|node| node.description.hostname.as_str());
    if node.is_some() && old.is_none_or(|old| old.node.is_none()) {
        info!(task, id, node, reason = start_reason(state, new), "starting a task");
    }
    if let Some(stuck) = new.stuck.as_ref().filter(|_| old.is_none_or(|old| old.stuck != new.stuck))
    {
        info!(task, id, reason = stuck.reason, "a task waits");
    }
    let Some(old) = old else { return };
    if old.status.primary_since != new.status.primary_since {
        info!(
            task,
            id,
            node,
            passes = new.status.primary_since.is_some(),
            "the primary check has a new result"
        );
    }
    if old.is_live() && new.desired != Desired::Running && !new.status.state.is_final() {
        info!(task, id, node, reason = stop_reason(state, new), "stopping a task");
    }
    match new.cause().filter(|_| old.cause().is_none()) {
        Some(Cause::Finished) => info!(task, id, node, "a task has finished"),
        Some(Cause::Stopped) => {}
        Some(_) => warn!(task, id, node, reason = end_reason(new), "a task has failed"),
        None if old.status.unready != new.status.unready => {
            info!(
                task,
                id,
                node,
                ready = !new.status.unready,
                reason = new.status.error,
                "task readiness changed"
            );
        }
        None => {}
    }
}

fn end_reason(task: &Task) -> &str {
    if task.status.error.is_empty() { &task.status.message } else { &task.status.error }
}

fn start_reason(state: &State, task: &Task) -> &'static str {
    match state.service(task.service) {
        _ if task.attempt > 0 => "the task before it has ended",
        Some(service) if service.spec.mode.is_job() => "a run of the job",
        Some(service) if service.update_in_progress().is_some() => "an update",
        _ => "its slot needs a task",
    }
}

fn stop_reason(state: &State, task: &Task) -> &'static str {
    let Some(service) = state.service(task.service) else { return "its service was removed" };
    match task.node.and_then(|id| state.node(id)) {
        _ if service.stopped => "its service was stopped",
        Some(node) if node.state == NodeState::Down => "its node is down",
        Some(node) if node.spec.availability == Availability::Drain => "its node is drained",
        _ if task.spec_version != service.spec_version => "its spec was replaced",
        _ if service.rebalance.contains_key(&task.id) => "a rebalance",
        _ if task.desired == Desired::Remove => "its slot is no longer needed",
        _ => "its slot moves to another task",
    }
}
