//! Tells draining tasks when the nodes have stopped sending them new connections.

use std::{sync::Arc, time::Duration};

use weft_model::{Command, State, TaskId};

use super::control::write;
use crate::shared::Core;

/// Interval at which the nodes' progress is checked while a task waits for it.
const POLL: Duration = Duration::from_millis(20);

pub(super) async fn run(core: Arc<Core>) {
    let mut changes = core.store.watch();
    loop {
        changes.mark_unchanged();
        let state = core.store.view();
        let waiting = waiting(&state);
        if waiting.is_empty() {
            if changes.changed().await.is_err() {
                return;
            }
        } else {
            let applied = applied_by_all(&core, &state);
            let done = waiting.into_iter().filter(|(_, revision)| *revision <= applied);
            let commands: Vec<_> = done.map(|(task, _)| Command::Withdrawn { task }).collect();
            if !commands.is_empty() {
                // After an unknown outcome the commands are repeated, which is harmless.
                write(&core, core.clock.now(), commands).await;
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Returns the tasks that wait, with the revision that they wait for.
fn waiting(state: &State) -> Vec<(TaskId, u64)> {
    state.withdrawing_tasks().filter_map(|task| Some((task.id, task.drain?.revision))).collect()
}

/// Returns the revision that all reachable nodes have applied. A node counts as having applied the
/// revisions that do not concern it.
fn applied_by_all(core: &Core, state: &State) -> u64 {
    let applied = core.sessions.all_applied();
    // A daemon that has just stopped may be restarting, and its node still sends connections.
    let is_recent = |since| core.clock.now().since(since) < core.timings.silent;
    let nodes =
        state.nodes().filter(|node| node.in_touch() || node.is_stopped() && is_recent(node.since));
    nodes.map(|node| applied.get(&node.id).copied().unwrap_or(0)).min().unwrap_or(0)
}
