//! Advances the moves of volumes: stops their tasks when the copy is ready, and gives a move up when
//! a node fails. The nodes report the other steps.

pub mod drain;
mod group;
mod target;

use std::{cmp::Reverse, sync::Arc, time::Duration};

use weft_model::{
    Command, NodeId, State, Task,
    object::{MoveStage, NodeState, VolumeMove},
    spec::Availability,
};

pub use crate::volumes::Obstacle;
use crate::{draft::Draft, ids::IdSource, members, slots};
pub use group::{Group, users};
pub use target::check;
pub(crate) use target::outcome;

/// Longest time without progress for which the last pass may keep the tasks stopped.
const STALL: Duration = Duration::from_secs(300);
/// Time for which a move that has ended is kept, and the number of such moves.
const HISTORY: (Duration, usize) = (Duration::from_secs(24 * 3_600), 100);

pub(crate) fn run(draft: &mut Draft, ids: &mut dyn IdSource) {
    let (undecided, decided): (Vec<_>, Vec<_>) =
        draft.state().moves().cloned().partition(|it| it.stage.is_undecided());
    for found in undecided {
        if let Err(error) = advance(draft, &found, ids) {
            draft.decide(Command::FailMove { id: found.id, error });
        }
    }
    trim(draft, decided);
    drain::run(draft, ids);
}

fn advance(draft: &mut Draft, found: &VolumeMove, ids: &mut dyn IdSource) -> Result<(), String> {
    let (state, id, spec) = (draft.state().clone(), found.id, &found.spec);
    check_nodes(&state, found)?;
    let holders = || group::holders(&state, spec.source, &spec.volumes);
    match found.stage {
        MoveStage::Copied if waits_for(&state, found).is_none() => {
            if !holders().all(|task| members::may_stop(draft, task)) {
                return Ok(());
            }
            // Services and nodes may have changed during the copy.
            let group = Group::around(&state, spec.source, spec.volumes.keys());
            if let Some(new) = group.volumes.keys().find(|it| !spec.volumes.contains_key(*it)) {
                return Err(format!("volume {new} has to move too by now"));
            }
            match check(&state, &group, spec.target, ids) {
                Ok(()) => draft.decide(Command::AdvanceMove { id, stage: MoveStage::Stopping }),
                Err(obstacle) if obstacle.hint.is_empty() => {}
                Err(obstacle) => return Err(obstacle.reason),
            }
        }
        MoveStage::Stopping if holders().next().is_none() => {
            draft.decide(Command::AdvanceMove { id, stage: MoveStage::Finishing });
        }
        MoveStage::Stopping => {
            holders().filter(|task| task.is_live()).for_each(|task| slots::stop(draft, task));
        }
        MoveStage::Finishing => {
            if let Some(task) = holders().next() {
                return Err(format!("{} has started on the source", task.name()));
            }
            if draft.now() >= found.meta.updated + STALL {
                return Err("the copy of the last changes makes no progress".to_owned());
            }
            draft.wake(found.meta.updated + STALL);
        }
        _ => {}
    }
    Ok(())
}

/// A copy waits for a silent node, but stopped tasks do not.
fn check_nodes(state: &State, found: &VolumeMove) -> Result<(), String> {
    let source = state.node(found.spec.source).ok_or("the source was removed")?;
    let target = state.node(found.spec.target).ok_or("the target was removed")?;
    for node in [source, target] {
        let name = &node.description.hostname;
        match node.state {
            NodeState::Down => return Err(format!("{name} is down")),
            NodeState::Silent if found.stage.excludes_tasks() => {
                return Err(format!("{name} does not answer"));
            }
            NodeState::Silent | NodeState::Unknown | NodeState::Ready => {}
        }
    }
    if found.spec.drains && source.spec.availability != Availability::Drain {
        return Err(format!("{} is no longer drained", source.description.hostname));
    }
    target::check_availability(target).map_err(|obstacle| obstacle.reason)
}

/// Returns why the tasks of a move whose copy is ready do not stop yet.
pub fn waits_for(state: &State, found: &VolumeMove) -> Option<String> {
    let spec = &found.spec;
    // A task that keeps failing must not hold up a move for ever.
    let starts = |task: &Task| task.is_starting() && task.attempt == 0;
    for task in group::holders(state, spec.source, &spec.volumes).filter(|task| task.is_live()) {
        if state.service(task.service).is_some_and(|service| service.spec.mode.is_job()) {
            return Some(format!("job {} to end", task.name()));
        }
        if starts(task) {
            return Some(format!("{} to start", task.name()));
        }
    }
    // Replicas that have a volume each, such as the members of a quorum, stop one at a time.
    let related = state.moves().filter(|it| !it.spec.services.is_disjoint(&spec.services));
    related.filter(|other| other.stopped.is_some()).find_map(|other| {
        let is_on_its_way = |task: &&Arc<Task>| {
            starts(task) && task.stuck.as_ref().is_none_or(|stuck| stuck.hint.is_empty())
        };
        match other.stage.excludes_tasks() {
            true => Some(format!("the move of {}", other.spec.volumes.keys().next()?)),
            false => {
                Some(format!("{} to start", users(state, &other.spec).find(is_on_its_way)?.name()))
            }
        }
    })
}

/// Deletes old moves, and those whose next step is up to a removed node.
fn trim(draft: &mut Draft, mut decided: Vec<Arc<VolumeMove>>) {
    decided.sort_by_key(|it| Reverse(it.meta.updated));
    for (newer, found) in decided.iter().enumerate() {
        let is_removed = |node: NodeId| draft.state().node(node).is_none();
        let is_over = match found.stage {
            MoveStage::Switched => is_removed(found.spec.target),
            MoveStage::Arrived => is_removed(found.spec.source) || is_removed(found.spec.target),
            // Without its failure, a drain would try again at once.
            _ => {
                draft.now().since(found.meta.updated) > HISTORY.0
                    || (newer >= HISTORY.1 && !found.delays)
            }
        };
        if is_over {
            draft.decide(Command::ForgetMove { id: found.id });
        }
    }
}
