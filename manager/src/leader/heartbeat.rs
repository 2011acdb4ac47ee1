//! Updates the state of nodes whose heartbeats stop or return.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use tokio::time::{Instant, sleep_until};
use tracing::warn;
use weft_model::{Command, NodeId};

use super::RETRY;
use crate::{dispatcher::liveness::Liveness, shared::Core};

pub(super) async fn run(core: Arc<Core>) {
    let mut liveness = Liveness::new(core.timings.silent, core.timings.down);
    let mut changes = core.store.watch_cluster();
    loop {
        changes.mark_unchanged();
        let heard = core.sessions.heard();
        liveness.stopped = core.sessions.stopped();
        note_contacts(&core, &heard, &liveness.stopped);
        let status = core.store.status();
        let others = status.voters.iter().map(|voter| voter.number).filter(|n| *n != status.number);
        liveness.unreachable = others.filter(|n| !status.answering.contains(n)).collect();
        let verdict = liveness.step(&core.store.view(), &heard, Instant::now());
        if !verdict.commands.is_empty() {
            write(&core, verdict.commands).await;
            continue;
        }
        let wake = verdict.wake_at;
        tokio::select! {
            changed = changes.changed() => if changed.is_err() {
                return;
            },
            () = core.sessions.node_returned() => {}
            () = async { sleep_until(wake.unwrap_or_else(Instant::now)).await }, if wake.is_some() => {}
        }
        tokio::time::sleep(core.timings.debounce.max(core.sessions.round())).await;
        // If an overloaded leader runs this task late, its sessions are late with the heartbeats too.
        if let Some(late) = wake.map(|at| at.elapsed()).filter(|it| *it > core.timings.heartbeat) {
            warn!(?late, "the leader is overloaded; nodes get more time for their heartbeats");
            tokio::time::sleep(late.min(core.timings.silent)).await;
        }
    }
}

/// Tells the controllers since when each node has reported to this leader.
fn note_contacts(core: &Core, heard: &BTreeMap<NodeId, Instant>, stopped: &BTreeSet<NodeId>) {
    let now = core.clock.now();
    let known = core.health.contacts.load();
    let contacts = heard.iter().filter_map(|(node, last)| {
        let is_present = last.elapsed() < core.timings.silent && !stopped.contains(node);
        // The clock may have been set back.
        let first = known.get(node).map(|first| now.min(*first));
        Some((*node, first.or(is_present.then_some(now))?))
    });
    core.health.contacts.store(Arc::new(contacts.collect()));
}

async fn write(core: &Core, commands: Vec<Command>) {
    let admitted = core.admit_own(commands, core.clock.now());
    let admitted = admitted.expect("no guard judges the state of a node");
    if let Err(error) = core.store.propose(admitted).await {
        warn!(%error, "failed to write the nodes' states");
        tokio::time::sleep(RETRY).await;
    }
}
