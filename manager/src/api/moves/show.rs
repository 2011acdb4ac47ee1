//! Moves as the API shows them, with what has become of their tasks.

use std::{collections::BTreeSet, sync::Arc};

use weft_manager_controller::{
    moves::{self, Group, Obstacle},
    volumes::node_name,
};
use weft_model::{
    NodeId, State, Task,
    object::{MoveProgress, MoveStage, NodeState, VolumeMove},
};
use weft_proto::{
    convert::value::{duration, timestamp},
    v1,
};

pub(super) fn names<'a>(tasks: impl Iterator<Item = &'a Arc<Task>>) -> Vec<String> {
    tasks.map(|task| task.name()).collect::<BTreeSet<_>>().into_iter().collect()
}

pub(super) fn waits(obstacles: Vec<Obstacle>) -> Vec<v1::Stuck> {
    let stuck = |Obstacle { reason, hint }| v1::Stuck { reason, hint, ..Default::default() };
    obstacles.into_iter().map(stuck).collect()
}

pub(crate) fn planned(
    state: &State,
    group: &Group,
    target: Result<NodeId, Obstacle>,
) -> v1::VolumeMove {
    let mut shown = v1::VolumeMove {
        volumes: group.volumes.keys().cloned().collect(),
        source: node_name(state, group.node),
        state: "planned".to_owned(),
        tasks: names(group.holders(state)),
        ..Default::default()
    };
    match target {
        Ok(target) => shown.target = node_name(state, target),
        Err(Obstacle { reason, hint }) if hint.is_empty() => shown.waiting = reason,
        Err(Obstacle { reason, hint }) => (shown.error, shown.hint) = (reason, hint),
    }
    shown
}

pub(crate) fn started(state: &State, found: &VolumeMove) -> v1::VolumeMove {
    let (spec, MoveProgress { size, copied, copied_last }) = (&found.spec, found.progress);
    let is_measured = size > 0 || found.stopped.is_some();
    let mut shown = v1::VolumeMove {
        id: found.id.to_string(),
        volumes: spec.volumes.keys().cloned().collect(),
        source: node_name(state, spec.source),
        target: node_name(state, spec.target),
        state: found.stage.word().to_owned(),
        progress: is_measured.then_some(v1::MoveProgress { size, copied, copied_last }),
        error: found.error.clone(),
        created_at: Some(timestamp(found.meta.created)),
        ..Default::default()
    };
    let is_latest = spec.volumes.keys().all(|name| {
        state.binding_on(name, spec.target).is_some_and(|it| it.mark.generation == found.generation)
    });
    if found.stage.is_undecided() || is_latest {
        let was_stopped = |task: &Task| {
            task.node == Some(spec.source)
                && found.stopped.is_some_and(|at| task.status.since >= at)
        };
        let users = moves::users(state, spec);
        shown.tasks = names(users.filter(|it| !it.status.state.is_final() || was_stopped(it)));
    }
    if found.stage == MoveStage::Copied {
        let mut delayed = moves::users(state, spec).filter(|task| task.awaits_members());
        if let Some(stuck) = delayed.find_map(|task| task.stuck.clone()) {
            shown.waiting = stuck.reason;
            shown.hint = stuck.hint;
        } else if let Some(awaited) = moves::waits_for(state, found) {
            shown.waiting = format!("waiting for {awaited}");
        }
    } else if is_latest {
        add_start(state, found, &mut shown);
    }
    shown
}

/// Adds how far the first start of the tasks on the target has got.
fn add_start(state: &State, found: &VolumeMove, shown: &mut v1::VolumeMove) {
    let Some(stopped) = found.stopped else { return };
    let target = Some(found.spec.target);
    let new: Vec<_> = moves::users(state, &found.spec)
        .filter(|task| !task.status.state.is_final() || task.status.since >= stopped)
        .filter(|task| task.node.is_none() || task.node == target)
        .collect();
    let is_down = state.node(found.spec.target).is_none_or(|node| node.state == NodeState::Down);
    let mut last_start = None;
    for name in names(new.iter().copied().filter(|task| task.meta.created <= found.meta.updated)) {
        let own = || new.iter().filter(|task| task.name() == name);
        let stuck = own().filter_map(|task| task.stuck.as_ref()).find(|it| !it.hint.is_empty());
        if let Some(start) = own().filter_map(|task| task.ran_since).min() {
            last_start = last_start.max(Some(start));
        } else if let Some(failed) = own().find(|task| !task.status.error.is_empty()) {
            shown.error = format!("{name} has failed: {}", failed.status.error);
            shown.hint = format!("weft service ps --no-trunc {}", failed.service_name);
        } else if let Some(stuck) = stuck {
            (shown.error, shown.hint) =
                (format!("{name} is pending: {}", stuck.reason), stuck.hint.clone());
        } else if own().any(|task| task.is_live()) {
            shown.waiting = format!("waiting for {name} to start");
        }
    }
    if is_down && (found.stage == MoveStage::Switched || !shown.waiting.is_empty()) {
        (shown.error, shown.hint) =
            (format!("{} is down", shown.target), format!("start {}", shown.target));
    }
    if shown.waiting.is_empty() && shown.error.is_empty() {
        shown.downtime = last_start.map(|start| duration(start.since(stopped)));
    }
}
