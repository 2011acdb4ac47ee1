//! Moves the volumes of drained nodes away, one group of each node at a time.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use weft_model::{
    Command, Node, NodeId, Service, State, Time, id::MoveId, object::VolumeMove, spec::Availability,
};

use super::{
    Obstacle,
    group::Group,
    target::{check_source, try_out},
};
use crate::{draft::Draft, ids::IdSource, spread::Spread, volumes::node_name};

/// Wait after a failure. It doubles with each further one, up to about an hour.
const RETRY: Duration = Duration::from_secs(30);
const DOUBLINGS_MAX: usize = 7;
/// Maximum number of nodes whose obstacles a message names.
const NAMED_MAX: usize = 3;

pub(super) fn run(draft: &mut Draft, ids: &mut dyn IdSource) {
    let is_drained = |id: &NodeId| {
        let node = draft.state().node(*id);
        node.is_some_and(|node| {
            node.spec.availability == Availability::Drain && node.in_touch() && !node.is_rebooting()
        })
    };
    let nodes: BTreeSet<_> =
        draft.state().bindings().map(|it| it.node).filter(is_drained).collect();
    for node in nodes {
        let state = draft.state().clone();
        if state.moves().any(|it| it.spec.source == node && it.stage.is_undecided()) {
            continue;
        }
        for group in waiting(&state, node) {
            if let Ok((target, _)) = choose(&state, &group, draft.now(), ids) {
                let id = MoveId::from_bytes(ids.bytes());
                draft.decide(Command::StartMove { id, spec: group.spec(target, true) });
                break;
            }
            let (failures, now) = (failures(&state, &group), draft.now());
            let times = failures.iter().filter_map(|failed| retry_at(failed, &failures));
            times.filter(|at| *at > now).for_each(|at| draft.wake(at));
        }
    }
}

/// Returns where a drain would take the volumes of a node that are not moving yet.
pub fn plan(
    state: &State,
    node: NodeId,
    now: Time,
    ids: &mut dyn IdSource,
) -> Vec<(Group, Result<NodeId, Obstacle>)> {
    let mut later = state.clone();
    let place = |group: Group| {
        let target = choose(&later, &group, now, ids).map(|(target, next)| {
            later = next;
            target
        });
        (group, target)
    };
    waiting(state, node).into_iter().map(place).collect()
}

fn waiting(state: &State, node: NodeId) -> Vec<Group> {
    let mut groups = Group::all_on(state, node);
    let is_leaving = |name: &String| {
        state.move_of(name).is_some_and(|it| it.spec.source == node || it.spec.target == node)
    };
    groups.retain(|group| !group.volumes.keys().any(is_leaving));
    groups
}

fn failures<'a>(state: &'a State, group: &'a Group) -> Vec<&'a Arc<VolumeMove>> {
    group.volumes.keys().take(1).flat_map(|name| state.failed_moves(name, group.node)).collect()
}

fn retry_at(failed: &VolumeMove, all: &[&Arc<VolumeMove>]) -> Option<Time> {
    let earlier = all.iter().filter(|it| it.delays && it.meta.created < failed.meta.created);
    failed.delays.then(|| failed.meta.updated + RETRY * (1 << earlier.count().min(DOUBLINGS_MAX)))
}

/// Returns a target, and the state after the move. In this order, it prefers a node to which few
/// moves have failed, one that the placement preferences favour, one with few tasks of the same
/// services, and one with few tasks.
fn choose(
    state: &State,
    group: &Group,
    now: Time,
    ids: &mut dyn IdSource,
) -> Result<(NodeId, State), Obstacle> {
    check_source(state, group)?;
    let failures = failures(state, group);
    let own = group.services().into_iter().filter_map(|id| state.service(id));
    let services = BTreeSet::from_iter(
        own.flat_map(|service| state.with_fellows(service)).map(|service| service.id),
    );
    let recent = Vec::from_iter(failures.iter().filter(|it| retry_at(it, &failures) > Some(now)));
    let delayed = |failed: &VolumeMove| {
        let [source, target] = [group.node, failed.spec.target].map(|id| node_name(state, id));
        let hint = format!("the drain tries again later; to try now: weft node drain {source}");
        Obstacle::new(format!("the move to {target} has failed: {}", failed.error), hint)
    };
    // The next node is tried at once, unless that has cost a stop, or the fault seems to be here.
    if let Some(failed) = recent.iter().find(|it| it.stopped.is_some() || recent.len() >= NAMED_MAX)
    {
        return Err(delayed(failed));
    }
    let mut nodes: Vec<&Arc<Node>> = state.nodes().filter(|node| node.id != group.node).collect();
    let own = group.services().into_iter().filter_map(|id| state.service(id));
    let spreads = Vec::from_iter(own.map(|service| spread_without(state, service, group.node)));
    nodes.sort_by_cached_key(|node| {
        let zones = Vec::from_iter(spreads.iter().map(|spread| spread.crowding_of_groups(node)));
        let tasks = || state.tasks_on(node.id).filter(|task| task.is_live());
        let arriving = || {
            state.moves().filter(|found| found.spec.target == node.id && found.stage.is_undecided())
        };
        let failed = failures.iter().filter(|it| it.spec.target == node.id).count();
        let siblings = tasks().filter(|task| services.contains(&task.service)).count()
            + arriving().filter(|found| !found.spec.services.is_disjoint(&services)).count();
        (failed, zones, siblings, tasks().count() + arriving().count(), node.number)
    });
    let mut obstacles = Vec::from_iter(recent.iter().map(|failed| delayed(failed)));
    for node in nodes.iter().filter(|node| recent.iter().all(|it| it.spec.target != node.id)) {
        match try_out(state, group, node.id, ids) {
            Ok(next) => return Ok((node.id, next)),
            Err(obstacle) => obstacles.push(obstacle),
        }
    }
    obstacles.sort_by_key(|obstacle| !obstacle.hint.is_empty());
    let reasons = Vec::from_iter(obstacles.iter().take(NAMED_MAX).map(|it| it.reason.as_str()));
    Err(match obstacles.first() {
        Some(first) => Obstacle::new(reasons.join("; "), &first.hint),
        None => Obstacle::new("there is no other node", "add one: weft cluster join-token worker"),
    })
}

/// Returns the spread of a service once its moves have ended, without its tasks on `source`.
fn spread_without(state: &State, service: &Service, source: NodeId) -> Spread {
    let parts = BTreeSet::from_iter(state.with_fellows(service).map(|part| part.id));
    let moves = Vec::from_iter(
        state.moves().filter(|it| it.stage.is_undecided() && !it.spec.services.is_disjoint(&parts)),
    );
    let stays = |node: &NodeId| *node != source && moves.iter().all(|it| it.spec.source != *node);
    let live = parts.iter().flat_map(|id| state.tasks_of(*id)).filter(|task| task.is_live());
    let staying = live.filter_map(|task| task.node).filter(stays);
    let mut spread = Spread::new(service);
    for node in staying.chain(moves.iter().map(|it| it.spec.target)) {
        state.node(node).inspect(|node| spread.add(node));
    }
    spread
}
