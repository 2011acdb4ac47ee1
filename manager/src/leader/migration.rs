//! Raises the cluster's level as soon as its nodes are upgraded. The store writes that command before
//! any other proposal, so an empty one is enough.

use std::sync::Arc;

use tracing::{info, warn};
use weft_model::State;

use super::{RETRY, flush_proposals};
use crate::shared::Core;

pub(super) async fn run(core: Arc<Core>) {
    raise_until(&core, |_| false).await;
}

pub(super) async fn until_decisions_can_begin(core: &Core) {
    warn!("nodes are too old to take part; the cluster takes no changes until they are upgraded");
    raise_until(core, |state| !state.awaits_upgrade()).await;
}

async fn raise_until(core: &Core, is_done: fn(&State) -> bool) {
    let mut changes = core.store.watch_cluster();
    loop {
        changes.mark_unchanged();
        let state = core.store.view();
        if let Some(command) = state.due_level_change() {
            info!(?command, "the nodes are upgraded; raising the level of the cluster");
            flush_proposals(core).await;
            tokio::time::sleep(RETRY).await;
            continue;
        }
        if is_done(&state) {
            return;
        }
        // A state that is kept would keep its removed objects in memory.
        drop(state);
        if changes.changed().await.is_err() {
            return;
        }
    }
}
