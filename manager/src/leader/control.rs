//! Runs the controllers whenever the state has changed or they asked to be called again.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use tracing::warn;
use weft_manager_controller as controller;
use weft_model::{Command, Time};

use super::RETRY;
use crate::{shared::Core, store::ProposeError};

/// Maximum time between two runs, in case a wake-up time was computed wrongly.
pub(super) const RESYNC: Duration = Duration::from_secs(30);

pub(super) async fn run(core: Arc<Core>) {
    let mut changes = core.store.watch();
    let mut planner = Planner::default();
    loop {
        changes.mark_unchanged();
        // API calls allocate addresses, too. They are held up only if there is something to write.
        let mut deciding = core.deciding.try_write().ok();
        let began = Instant::now();
        let (mut now, mut commands) = planner.plan(&core);
        let cost = began.elapsed();
        if deciding.is_none() && !commands.is_empty() {
            deciding = Some(core.deciding.write().await);
            (now, commands) = planner.plan(&core);
        }
        let written = commands.is_empty() || write(&core, now, commands).await;
        drop(deciding);
        if !written {
            super::flush_proposals(&core).await;
        }
        let ended = Instant::now();
        let wait = planner.due.since(core.clock.now()).min(RESYNC);
        tokio::select! {
            changed = changes.changed() => if changed.is_err() {
                return;
            },
            () = tokio::time::sleep(wait) => {}
        }
        // Changes often come in groups; handle them together. Long runs leave half of the time to others.
        tokio::time::sleep(core.timings.debounce.max(cost.saturating_sub(ended.elapsed()))).await;
    }
}

/// Runs the controllers on what has changed, and on everything when a timer is due.
#[derive(Default)]
struct Planner {
    controllers: controller::Incremental,
    due: Time,
}

impl Planner {
    fn plan(&mut self, core: &Core) -> (Time, Vec<Command>) {
        let state = core.store.view();
        let now = core.clock.now().max(state.now());
        // A timer that is further away was set before the clock went back.
        if now >= self.due || self.due > now + RESYNC {
            *self = Self { due: now + RESYNC, ..Self::default() };
        }
        self.controllers.clearances = Some(core.health.clearances.load_full());
        self.controllers.contacts = Some(core.health.contacts.load_full());
        let step = core.with_ids(|ids| self.controllers.step(&state, now, ids));
        self.due = step.wake_at.map_or(self.due, |at| at.min(self.due));
        (now, step.commands)
    }
}

/// Writes the commands as one log entry, or as several if they are too large for one. Returns false
/// if the outcome is unknown.
pub(super) async fn write(core: &Core, now: Time, commands: Vec<Command>) -> bool {
    let mut parts = vec![commands];
    while let Some(commands) = parts.pop() {
        // The controllers have asked the guards, so only another change can have come between.
        let Ok(admitted) = core.admit_own(commands.clone(), now).inspect_err(|status| {
            warn!(reason = status.message(), "a guard has refused the controllers' commands");
        }) else {
            tokio::time::sleep(RETRY).await;
            return false;
        };
        match core.store.propose(admitted).await {
            Ok((_, outcome)) => {
                // A refused command was overtaken by another change; the next run decides again.
                let refused = outcome.results.iter().filter_map(|result| result.as_ref().err());
                for error in refused {
                    warn!(%error, "a controller's command was rejected");
                }
            }
            Err(ProposeError::TooBig { .. }) if commands.len() > 1 => {
                let (first, second) = commands.split_at(commands.len() / 2);
                parts.extend([second.to_vec(), first.to_vec()]);
            }
            Err(error) => {
                warn!(%error, "failed to write the controllers' commands");
                tokio::time::sleep(RETRY).await;
                return false;
            }
        }
    }
    true
}
