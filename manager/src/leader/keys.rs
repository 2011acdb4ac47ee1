//! Advances the key rotations of encrypted links: whenever the state has changed, a key has reached
//! its age, or a node has applied something that a rotation waits for.

use std::sync::Arc;

use super::control::{RESYNC, write};
use weft_manager_controller::keys;

use crate::shared::Core;

pub(super) async fn run(core: Arc<Core>) {
    let (mut changes, mut tasks) = (core.store.watch_cluster(), core.store.watch());
    loop {
        changes.mark_unchanged();
        tasks.mark_unchanged();
        let state = core.store.view();
        let now = core.clock.now().max(state.now());
        let step = keys::step(&state, &core.sessions.all_applied(), now);
        if !step.commands.is_empty() && !write(&core, core.clock.now(), step.commands).await {
            super::flush_proposals(&core).await;
        }
        let wait = step.wake_at.map_or(RESYNC, |at| at.since(core.clock.now()).min(RESYNC));
        tokio::select! {
            changed = changes.changed() => if changed.is_err() {
                return;
            },
            // The tasks decide which nodes a rotation waits for.
            Ok(()) = tasks.changed(), if keys::awaits_nodes(&state) => {}
            () = core.sessions.progress(), if keys::awaits_nodes(&state) => {}
            () = tokio::time::sleep(wait) => {}
        }
        tokio::time::sleep(core.timings.debounce.max(core.sessions.round())).await;
    }
}
