//! The leader's tasks. They run in one scope, which is created when this manager becomes the leader
//! and dropped when it loses leadership.

mod certificates;
mod clock;
mod control;
mod decisions;
mod drain;
mod faults;
mod heartbeat;
mod images;
mod keys;
mod members;
mod migration;
mod plugins;
mod sites;
mod trials;

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use tokio::task::JoinSet;
use tracing::{info, warn};

use crate::{admit::Admitted, shared::Core, store::Leadership};

/// Delay after an error, so that a failing store is not retried in a busy loop.
const RETRY: Duration = Duration::from_millis(100);

/// Runs the leader's tasks whenever this manager is the leader.
pub(crate) async fn follow(core: Arc<Core>) {
    let mut leadership = core.store.leadership();
    loop {
        let Ok(term) = leadership.wait_for(Leadership::is_leader).await.map(|now| now.term) else {
            return;
        };
        info!(term, "this manager is now the leader");
        let over = |now: &Leadership| !now.is_leader() || now.term != term;
        tokio::select! {
            lost = leadership.wait_for(over) => if lost.is_err() {
                return;
            },
            () = lead(&core, term) => {}
        }
        info!(term, "this manager is no longer the leader");
    }
}

/// Runs the leader's tasks until it is dropped.
async fn lead(core: &Arc<Core>, term: u64) {
    // Everything committed by earlier leaders must be in view before any decision.
    while let Err(error) = core.store.read_barrier().await {
        warn!(%error, "failed to catch up with the committed log");
        tokio::time::sleep(RETRY).await;
    }
    // Without a cluster there is nothing to decide.
    if core.store.view().cluster().is_some() {
        flush_proposals(core).await;
    }
    core.in_flight.caught_up(term);
    if core.store.view().awaits_upgrade() {
        // Only the members of the cluster may change, so that old ones can be removed.
        tokio::select! {
            () = migration::until_decisions_can_begin(core) => {}
            () = members::run(Arc::clone(core)) => {}
        }
    }
    core.health.reset().await;
    let mut scope = JoinSet::new();
    scope.spawn(migration::run(Arc::clone(core)).boxed());
    scope.spawn(decisions::run(Arc::clone(core)).boxed());
    scope.spawn(sites::run(Arc::clone(core)).boxed());
    scope.spawn(certificates::run(Arc::clone(core)).boxed());
    scope.spawn(clock::run(Arc::clone(core)).boxed());
    scope.spawn(control::run(Arc::clone(core)).boxed());
    scope.spawn(drain::run(Arc::clone(core)).boxed());
    scope.spawn(faults::run(Arc::clone(core)).boxed());
    scope.spawn(keys::run(Arc::clone(core)).boxed());
    scope.spawn(heartbeat::run(Arc::clone(core)).boxed());
    scope.spawn(images::run(Arc::clone(core)).boxed());
    scope.spawn(members::run(Arc::clone(core)).boxed());
    scope.spawn(plugins::run(Arc::clone(core)).boxed());
    scope.spawn(trials::run(Arc::clone(core)).boxed());
    // No task ends by itself; if one panics, restart all of them.
    if let Some(Err(error)) = scope.join_next().await {
        warn!(%error, "a leader task panicked; restarting all leader tasks");
    }
    tokio::time::sleep(RETRY).await;
}

/// Waits until all earlier proposals of this manager are either in view or discarded. A proposal
/// that timed out may still be in the log, and a decision made without it would be made twice. Once
/// an empty entry behind it is applied, its outcome is known.
async fn flush_proposals(core: &Core) {
    loop {
        match core.store.propose(Admitted::nothing(core.clock.now())).await {
            Ok(_) => return,
            Err(error) => warn!(%error, "failed to flush earlier proposals"),
        }
        tokio::time::sleep(RETRY).await;
    }
}
