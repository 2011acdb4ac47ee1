//! Finds the members of a database that share a node, and plans the moves that part them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use weft_model::{NodeId, Service, State, Task};

use crate::{
    filter,
    ids::IdSource,
    members,
    moves::{self, Group},
    volumes::{self, Home, Obstacle, node_name},
};

/// The newest task of each member, by the node that has its data or else runs it.
type Places = BTreeMap<NodeId, Vec<Arc<Task>>>;

fn places(state: &State, service: &Service) -> Places {
    let mut places = Places::new();
    for member in members::all(state, service).iter().filter(|_| service.has_members()) {
        let Some(task) = member.tasks.iter().find(|task| task.is_live()) else { continue };
        let uses = volumes::uses(state, member.service, &task.container, task.slot);
        let moving = uses.iter().find_map(|usage| {
            let found = state.move_of(&usage.name)?;
            found.spec.services.contains(&member.service.id).then_some(found)
        });
        let node = match volumes::home(state, member.service, member.slot) {
            Home::Node { node, .. } => Some(node),
            Home::Anywhere | Home::Nowhere { .. } => task.node,
        };
        if let Some(node) = moving.map(|found| found.spec.target).or(node) {
            places.entry(node).or_default().push(Arc::clone(task));
        }
    }
    places
}

fn names(tasks: &[Arc<Task>]) -> String {
    Vec::from_iter(BTreeSet::from_iter(tasks.iter().map(|task| task.name()))).join(" and ")
}

/// Returns the volumes that must move with a member.
fn group_of(state: &State, task: &Task) -> Option<Group> {
    match volumes::home(state, state.service(task.service)?, task.slot) {
        Home::Node { node, volume } => Some(Group::around(state, node, [&volume])),
        Home::Anywhere | Home::Nowhere { .. } => None,
    }
}

/// Returns whether a member can leave the others of its node behind.
fn is_separable(state: &State, task: &Task, crowd: &[Arc<Task>]) -> bool {
    group_of(state, task).is_none_or(|group| {
        !group.volumes.is_empty() && crowd.iter().filter(|member| group.has(member)).count() == 1
    })
}

/// Describes members that share a node although one of the service could be on a node that has none.
pub fn problem(state: &State, service: &Service) -> Option<Obstacle> {
    if !service.has_members() {
        return None;
    }
    let places = places(state, service);
    places.iter().filter(|(_, crowd)| crowd.len() > 1).find_map(|(shared, crowd)| {
        let task = crowd.iter().find(|task| task.service == service.id)?;
        let free = state.nodes().find(|node| {
            !places.contains_key(&node.id) && filter::check(state, service, task, node).is_ok()
        })?;
        let reason = format!(
            "{} share {}, while {} has no member",
            names(crowd),
            node_name(state, *shared),
            free.description.hostname
        );
        let hint = format!("weft service rebalance --volumes {}", service.spec.name);
        is_separable(state, task, crowd).then_some(Obstacle { reason, hint })
    })
}

/// Returns the [`problem`] of a service as a warning.
pub fn notice(state: &State, service: &Service) -> Option<String> {
    problem(state, service).map(|Obstacle { reason, hint }| format!("{reason}; {hint}"))
}

/// Returns a warning for each node on which moves bring the members of a database together.
pub fn notices(state: &State, moves: &[(&Group, NodeId)]) -> BTreeSet<String> {
    let mut notices = BTreeSet::new();
    for (group, target) in moves {
        for service in group.services().into_iter().filter_map(|id| state.service(id)) {
            let mut crowd = Vec::new();
            for (node, tasks) in places(state, service) {
                let next = |task: &Task| {
                    moves.iter().find(|(group, _)| group.has(task)).map_or(node, |(_, to)| *to)
                };
                crowd.extend(tasks.into_iter().filter(|task| next(task) == *target));
            }
            if crowd.iter().any(|task| !group.has(task)) {
                let host = node_name(state, *target);
                notices.insert(format!(
                    "{} will share {host}, and fail together with it",
                    names(&crowd)
                ));
            }
        }
    }
    notices
}

/// Returns the moves of volumes that spread the members of a service's database evenly.
///
/// # Errors
/// With the first obstacle, if a move would help, but none is possible.
pub fn plan(
    state: &State,
    service: &Service,
    ids: &mut dyn IdSource,
) -> Result<Vec<(Group, NodeId)>, Obstacle> {
    let mut later = state.clone();
    let mut planned = Vec::<(Group, NodeId)>::new();
    loop {
        let mut obstacle = None;
        let is_new =
            |group: &Group| planned.iter().all(|(earlier, _)| earlier.volumes != group.volumes);
        let found = candidates(&later, service)
            .into_iter()
            .filter(|(group, _)| is_new(group))
            .find_map(|(group, target)| match moves::outcome(&later, &group, target, ids) {
                Ok(next) => Some((group, target, next)),
                Err(refusal) => {
                    obstacle.get_or_insert(refusal);
                    None
                }
            });
        let Some((group, target, next)) = found else {
            return obstacle.filter(|_| planned.is_empty()).map_or(Ok(planned), Err);
        };
        planned.push((group, target));
        later = next;
    }
}

/// Returns the moves that would even out the members: first those from the fullest node to the emptiest.
fn candidates(state: &State, service: &Service) -> Vec<(Group, NodeId)> {
    let places = places(state, service);
    let count = |node: NodeId| places.get(&node).map_or(0, Vec::len);
    let mut candidates = Vec::new();
    for crowd in places.values().filter(|crowd| crowd.len() > 1) {
        for task in crowd.iter().rev().filter(|task| is_separable(state, task, crowd)) {
            let Some((group, own)) = group_of(state, task).zip(state.service(task.service)) else {
                continue;
            };
            if group.volumes.keys().any(|name| state.move_of(name).is_some()) {
                continue;
            }
            let targets = state.nodes().filter(|node| {
                count(node.id) + 1 < crowd.len() && filter::check(state, own, task, node).is_ok()
            });
            candidates.extend(targets.map(|node| (group.clone(), node.id)));
        }
    }
    candidates
        .sort_by_key(|(group, target)| (std::cmp::Reverse(count(group.node)), count(*target)));
    candidates
}
