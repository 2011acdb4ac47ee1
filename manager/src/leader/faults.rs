//! Writes the ends of faults from the board to the log, and deletes the faults that have ended.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;
use weft_model::{
    Command, State,
    fault::{Fault, FaultId},
};

use super::control::write;
use crate::shared::Core;

/// Interval at which the ends are checked while there are faults.
const POLL: Duration = Duration::from_millis(200);
/// Time after which a fault that has not begun is deleted: its manager or caller has given up.
const BEGINS_WITHIN: Duration = Duration::from_secs(15);
/// Time for which an end stays out of the log. A manager that read it there before it was announced
/// would convert it with its own clock, which may differ from the leader's.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(1);

pub(super) async fn run(core: Arc<Core>) {
    let (mut changes, mut rounds) = (core.store.watch(), core.faults.rounds());
    let mut first_seen = BTreeMap::<FaultId, Instant>::new();
    loop {
        changes.mark_unchanged();
        rounds.mark_unchanged();
        let state = core.store.view();
        first_seen.retain(|id, _| state.fault(*id).is_some());
        let commands = Vec::from_iter(state.faults().filter_map(|fault| {
            let age = first_seen.entry(fault.id).or_insert_with(Instant::now).elapsed();
            command(&core, &state, fault, age)
        }));
        if !commands.is_empty() {
            // After an unknown outcome the commands are repeated, which is harmless.
            write(&core, core.clock.now(), commands).await;
        }
        if state.faults().next().is_some() {
            let _ = tokio::time::timeout(POLL, rounds.changed()).await;
        } else if changes.changed().await.is_err() {
            return;
        }
    }
}

fn command(core: &Core, state: &State, fault: &Fault, age: Duration) -> Option<Command> {
    let (id, now) = (fault.id, core.clock.now().max(state.now()));
    let end = core.faults.end(state, id, now);
    let is_over = end.map_or(age > BEGINS_WITHIN, |end| end.has_passed());
    if is_over || state.has_lost_a_side(&fault.spec) {
        return Some(Command::RemoveFault { id });
    }
    let end =
        end.filter(|end| end.serial > fault.serial && end.known.elapsed() > ANNOUNCED_WITHIN)?;
    Some(Command::SetFaultEnd { id, serial: end.serial, ends: now + end.left() })
}
