//! Tells when a node may go for a short time, and which services its absence interrupts.

use std::{collections::BTreeSet, sync::Arc};

use weft_model::{
    Node, Service, State, Task, Time,
    spec::{UpdateConfig, UpdateOrder},
};

use super::{all, check_stop, override_hint};
use crate::{
    clearance::Contacts,
    slots::{is_in_touch, must_move, node_of, serves},
    volumes::{self, Obstacle},
};

/// Returns why the members on a node may not stop now, once for each service.
pub fn waits(state: &State, node: &Node, now: Time, contacts: Option<&Contacts>) -> Vec<Obstacle> {
    let of_service = |service: &Service| {
        let mut tasks = state.tasks_of(service.id).filter(|task| task.node == Some(node.id));
        tasks.find_map(|task| check_stop(state, task, now, contacts).err())
    };
    services_on(state, node).filter_map(of_service).map(|wait| wait.obstacle).collect()
}

/// Returns why a node may not reboot now, apart from the tasks that have yet to leave it.
pub fn reboot_obstacles(
    state: &State,
    node: &Node,
    now: Time,
    contacts: Option<&Contacts>,
) -> Vec<Obstacle> {
    let mut obstacles = waits(state, node, now, contacts);
    for service in services_on(state, node).filter(|service| service.has_members()) {
        obstacles.extend(too_many(state, service, node));
        obstacles.extend(unproved(state, service, node, now));
    }
    for found in state.moves().filter(|found| !found.stage.is_final()) {
        if [found.spec.source, found.spec.target].contains(&node.id) {
            let names = found.spec.volumes.keys();
            obstacles
                .extend(names.map(|name| Obstacle::new(format!("volume {name} is moving"), "")));
        }
    }
    obstacles
}

/// The members of one node stop together. Beyond the budget, a majority must be left.
fn too_many(state: &State, service: &Service, node: &Node) -> Option<Obstacle> {
    let members = all(state, service);
    let is_elsewhere = |task: &Arc<Task>| serves(state, task) && task.node != Some(node.id);
    let is_here = |task: &Arc<Task>| serves(state, task) && task.node == Some(node.id);
    let here = members.iter().filter(|member| member.tasks.iter().any(is_here)).count();
    let left = members.iter().filter(|member| member.tasks.iter().any(is_elsewhere)).count();
    let missing = members.len() - left;
    if here < 2 || missing <= service.missing_allowed() || left > missing {
        return None;
    }
    let name = &service.spec.name;
    Some(Obstacle::new(
        format!(
            "{} has {here} of the {} members of {name}",
            node.description.hostname,
            members.len()
        ),
        format!("weft service rebalance --volumes {name}; {}", override_hint(service, missing)),
    ))
}

/// A node that has just returned may have yet to report that its tasks have ended.
fn unproved(state: &State, service: &Service, node: &Node, now: Time) -> Option<Obstacle> {
    let tasks = state.with_fellows(service).flat_map(|part| state.tasks_of(part.id));
    let fresh = tasks.filter(|task| task.is_ready()).find(|task| {
        node_of(state, task).is_some_and(|other| {
            other.id != node.id
                && now.since(other.since.max(task.status.since)) < UpdateConfig::MONITOR
        })
    })?;
    Some(Obstacle::new(format!("{} has only just started", fresh.name()), ""))
}

/// Returns the tasks that have yet to leave a drained node before its reboot, or to start elsewhere.
pub fn in_transit<'a>(state: &'a State, node: &'a Node) -> impl Iterator<Item = &'a Arc<Task>> {
    state.tasks_on(node.id).filter(|task| {
        let successors = || state.tasks_of(task.service).filter(|other| other.is_starting());
        if task.status.state.is_final() {
            return successors().any(|next| {
                next.slot == task.slot
                    && next.node != task.node
                    && is_in_touch(state, next)
                    && next.attempt == 0
                    && !next.status.unready
            });
        }
        let Some(service) = state.service(task.service).filter(|_| task.is_live()) else {
            return true;
        };
        // Such a task follows a service that stays, or has no other node.
        let has_no_place = successors().any(|next| {
            next.stuck.is_some()
                && state.tasks_on(node.id).any(|old| {
                    old.is_live() && old.service == next.service && old.slot == next.slot
                })
        });
        service.spec.mode.is_job() || (must_move(state, service, task) && !has_no_place)
    })
}

/// Returns a warning for each service that has no serving task for a while when a node is emptied.
pub fn interruptions(state: &State, node: &Node) -> Vec<String> {
    let is_interrupted = |service: &&Service| {
        let tasks = state.with_fellows(service).flat_map(|part| state.tasks_of(part.id));
        let serving = Vec::from_iter(tasks.filter(|task| serves(state, task)));
        let config = service.update_config();
        let stop_together = config.parallelism == 0 || serving.len() <= config.parallelism as usize;
        serving.iter().all(|task| {
            task.node == Some(node.id)
                && (volumes::is_exclusive(state, service, task.slot)
                    || (config.order == UpdateOrder::StopFirst && stop_together))
        })
    };
    let host = &node.description.hostname;
    services_on(state, node)
        .filter(is_interrupted)
        .map(|service| {
            format!(
                "service {} runs only on {host}, and stops serving for a while",
                service.spec.name
            )
        })
        .collect()
}

fn services_on<'a>(state: &'a State, node: &Node) -> impl Iterator<Item = &'a Service> + use<'a> {
    let serving = state.tasks_on(node.id).filter(|task| serves(state, task));
    let ids = BTreeSet::from_iter(serving.map(|task| task.service));
    ids.into_iter()
        .filter_map(|id| state.service(id))
        .map(|service| &**service)
        .filter(|service| !service.spec.mode.is_job())
}
