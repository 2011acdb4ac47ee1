//! Whether volumes can leave their node, and whether another can take them with their tasks.

use std::collections::BTreeSet;

use weft_model::{
    Command, Node, NodeId, State, Task, TaskState,
    object::{NodeState, VolumeBinding, VolumeStage},
    spec::{Availability, Mount},
};

use super::{Obstacle, group::Group};
use crate::{
    allocator,
    draft::Draft,
    filter::{self, FilterReason, Reasons},
    forecast, hosts,
    ids::IdSource,
    orchestrator, scheduler, start_order,
    volumes::{self, Home, claims, defined, forks},
};

/// Checks that a group can move to a node.
pub fn check(
    state: &State,
    group: &Group,
    target: NodeId,
    ids: &mut dyn IdSource,
) -> Result<(), Obstacle> {
    outcome(state, group, target, ids).map(drop)
}

/// Like [`check`], and returns the state as it would be after the move.
pub(crate) fn outcome(
    state: &State,
    group: &Group,
    target: NodeId,
    ids: &mut dyn IdSource,
) -> Result<State, Obstacle> {
    check_source(state, group)?;
    try_out(state, group, target, ids)
}

pub(super) fn check_source(state: &State, group: &Group) -> Result<(), Obstacle> {
    reachable(state, group.node)?;
    for (name, mark) in &group.volumes {
        if let Some(directory) = state.binding_on(name, group.node).filter(|it| it.is_path()) {
            let service = claims::claimants(directory);
            return Err(Obstacle::new(
                format!("{service} writes {name}, and Weft copies no directory of a host"),
                format!(
                    "{}; if it may start empty: weft volume forget --force {name}; for logs or a cache, give \
                     the mount scope=node",
                    volumes::how_to_move(state, &service, name, "NODE")
                ),
            ));
        }
        if state.move_of(name).is_some_and(|it| it.spec.source != group.node) {
            return Err(Obstacle::new(format!("another volume named {name} is moving"), ""));
        }
        if mark.stage == VolumeStage::Reserved {
            return Err(Obstacle::new(format!("volume {name} is being created"), ""));
        }
        if let Some(doubt) =
            state.binding_on(name, group.node).and_then(|it| forks::doubt(state, it))
        {
            return Err(doubt);
        }
    }
    for task in group.holders(state).filter(|task| task.is_live()) {
        if !group.slots.contains(&(task.service, task.slot)) {
            let reason =
                format!("{} uses the data, and does not follow it to another node", task.name());
            return Err(Obstacle::new(
                reason,
                format!("remove the mount from service {}", task.service_name),
            ));
        }
        for mount in &task.container.mounts {
            if let (Mount::Volume { name, .. }, Some(driver)) = (mount, mount.volume_driver())
                && group.volumes.contains_key(name)
            {
                let hint = format!("copy its data yourself, then: weft volume bind {name} NODE");
                return Err(Obstacle::new(
                    format!("volume {name} belongs to plugin {driver}"),
                    hint,
                ));
            }
        }
        // If the move failed, no task could take its place.
        if let Some(service) = state.service(task.service)
            && let Home::Nowhere { reason, .. } = volumes::home(state, service, task.slot)
        {
            let reason = format!("{} could not start again: {reason}", task.name());
            return Err(Obstacle::new(
                reason,
                format!("weft service rollback {}", task.service_name),
            ));
        }
    }
    Ok(())
}

fn reachable(state: &State, id: NodeId) -> Result<&Node, Obstacle> {
    let removed = || Obstacle::new(format!("node {} was removed", id.short()), "weft node ls");
    let node = state.node(id).ok_or_else(removed)?;
    let name = &node.description.hostname;
    match node.state {
        NodeState::Ready => Ok(node),
        NodeState::Down => Err(Obstacle::new(format!("{name} is down"), format!("start {name}"))),
        NodeState::Unknown | NodeState::Silent => {
            Err(Obstacle::new(format!("{name} does not answer"), ""))
        }
    }
}

pub(super) fn check_availability(node: &Node) -> Result<(), Obstacle> {
    let name = &node.description.hostname;
    let how = match node.spec.availability {
        Availability::Active => return Ok(()),
        Availability::Pause => "paused",
        Availability::Drain => "drained",
    };
    Err(Obstacle::new(
        format!("{name} is {how}"),
        format!("weft node update --availability active {name}"),
    ))
}

/// Returns the state as it would be after the move. The scheduler itself places the tasks, because
/// they must fit on the node together.
pub(super) fn try_out(
    state: &State,
    group: &Group,
    target: NodeId,
    ids: &mut dyn IdSource,
) -> Result<State, Obstacle> {
    state.node(target).map_or(Ok(()), |node| check_node(state, group, node))?;
    let host = &reachable(state, target)?.description.hostname;
    let mut draft = Draft::new(state, state.now());
    draft.scope = Some(group.services());
    group.holders(state).for_each(|task| forecast::assume_ended(&mut draft, task));
    for volume in group.volumes.keys().filter_map(|name| state.binding_on(name, group.node)) {
        let name = volume.name.clone();
        draft.decide(Command::UnbindVolume {
            name,
            id: volume.mark.id,
            forget: [group.node].into(),
        });
        let moved = VolumeBinding {
            node: target,
            markers: BTreeSet::new(),
            ..VolumeBinding::clone(volume)
        };
        draft.decide(Command::bind(moved));
    }
    // The place of one service may depend on that of another.
    for _ in 0..group.services().len() {
        orchestrator::run(&mut draft, ids);
        allocator::run(&mut draft, ids);
        scheduler::run(&mut draft);
    }
    let next = draft.state();
    let obstacle = |task: &Task| {
        let (service, stuck) = (next.service(task.service)?, task.stuck.as_ref()?);
        let is_homeless =
            |state| matches!(volumes::home(state, service, task.slot), Home::Nowhere { .. });
        let is_up_to_node = task.status.state == TaskState::Pending
            && start_order::obstacle(next, service, task).is_none()
            && !(is_homeless(next) && is_homeless(state));
        let reason = format!("{} would stay pending on {host}: {}", task.name(), stuck.reason);
        is_up_to_node.then(|| Obstacle::new(reason, &stuck.hint))
    };
    let mut own = next.unassigned_tasks().filter(|it| group.slots.contains(&(it.service, it.slot)));
    own.find_map(|task| obstacle(task)).map_or_else(|| Ok(next.clone()), Err)
}

/// Finds most obstacles without the scheduler, also for services that have no task at present.
fn check_node(state: &State, group: &Group, node: &Node) -> Result<(), Obstacle> {
    check_availability(node)?;
    let (host, present) = (&node.description.hostname, &node.description.volumes);
    for name in group.volumes.keys() {
        let has_files = present.filled.contains_key(name) && !state.is_forgotten(name, node.id);
        if let Some(other) = state.binding_on(name, node.id) {
            let reason = format!("{host} has another volume named {name}");
            let hint = format!("it has the data of {}; use another node", claims::claimants(other));
            return Err(Obstacle::new(reason, hint));
        }
        if has_files || present.mounted.contains_key(name) {
            let hint = format!("if it is not needed: weft --node {host} volume rm {name}");
            return Err(Obstacle::new(format!("{host} has another volume named {name}"), hint));
        }
    }
    for (service, slot) in
        group.slots.iter().filter_map(|(id, it)| Some((state.service(*id)?, *it)))
    {
        if let Some(name) = defined::missing(&defined::places(state, service, slot), node.id) {
            let reason =
                format!("volume {name} of service {} is not defined on {host}", service.spec.name);
            return Err(Obstacle::new(reason, defined::HINT));
        }
    }
    for service in group.services().into_iter().filter_map(|id| state.service(id)) {
        let name = &service.spec.name;
        if let Some(broken) = service.spec.placement.constraints.iter().find(|it| !it.allows(node))
        {
            let reason = format!("{host} does not satisfy {broken} of service {name}");
            return Err(Obstacle::new(
                reason,
                format!("weft service update --constraint-rm '{broken}' {name}"),
            ));
        }
        if let Some(binding) = hosts::excluding(state, service, node.id) {
            let reason = format!("service {name} {}", hosts::notices::stay(state, binding));
            return Err(Obstacle::new(reason, hosts::notices::HINT));
        }
        let mut tasks = state.tasks_on(group.node).filter(|task| {
            task.service == service.id
                && task.spec_version == service.spec_version
                && group.slots.contains(&(task.service, task.slot))
        });
        let why = match tasks.find_map(|task| filter::check(state, service, task, node).err()) {
            _ if !filter::runs_image(service, node) => FilterReason::Platform,
            Some(
                why @ (FilterReason::Insufficient(_)
                | FilterReason::HostPort(_)
                | FilterReason::Closed { .. }),
            ) => why,
            Some(_) | None => continue,
        };
        let reasons = Reasons::from([(why, 1)]);
        let reason = format!("service {name} cannot run on {host}: {}", filter::explain(&reasons));
        return Err(Obstacle::new(reason, filter::hint(&reasons, false)));
    }
    Ok(())
}
