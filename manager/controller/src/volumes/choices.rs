//! The commands with which a user chooses the copy of a volume that counts, or gives its data up.

use std::{collections::BTreeSet, sync::Arc};

use weft_model::{
    Command, Desired, Node, NodeId, Service, State, Task,
    object::{Claim, Slot, VolumeBinding, VolumeMark, VolumeStage},
};

use super::{Obstacle, claims, copies, forks, has_started, last_started, mounts, node_name};
use crate::constraints::{allows, are_apart};

pub struct Choice {
    pub commands: Vec<Command>,
    /// The nodes whose copies stop counting.
    pub given_up: BTreeSet<NodeId>,
}

/// Returns the volumes of a name that `SERVICE[.SLOT]` has claimed, or all for an empty text.
fn selected<'a>(state: &'a State, name: &str, claimant: &str) -> Vec<&'a VolumeBinding> {
    let is_named = |claim: &Claim| {
        claim.service == claimant || format!("{}.{}", claim.service, claim.slot) == claimant
    };
    let all = state.volumes_named(name).map(|volume| &**volume);
    all.filter(|volume| claimant.is_empty() || volume.claims.iter().any(is_named)).collect()
}

/// Keeps the volumes of removed nodes; without those, the ones on nodes that do not answer; without those, all.
fn keep_lost(state: &State, volumes: &mut Vec<&VolumeBinding>) {
    let health = |volume: &VolumeBinding| state.node(volume.node).map(|node| node.in_touch());
    let worst = volumes.iter().map(|volume| health(volume)).min();
    volumes.retain(|volume| Some(health(volume)) == worst);
}

/// Returns why a name alone does not tell the volume.
pub fn ambiguity(state: &State, name: &str) -> Option<Obstacle> {
    let owners = Vec::from_iter(state.volumes_named(name).map(|volume| {
        format!("{} on {}", claims::claimants(volume), node_name(state, volume.node))
    }));
    (owners.len() > 1).then(|| {
        let reason =
            format!("several volumes are named {name}: that of {}", owners.join(", and of "));
        Obstacle::new(reason, "choose one with --service NAME, or --service NAME.SLOT")
    })
}

fn unbound(name: &str, claimant: &str) -> Obstacle {
    let reason = match claimant {
        "" => format!("volume {name} is not bound to a node"),
        _ => format!("{claimant} has no claim on a volume named {name}"),
    };
    Obstacle::new(reason, "weft volume ls --cluster")
}

/// Returns the volume that `volume move` means.
pub fn to_move<'a>(
    state: &'a State,
    name: &str,
    claimant: &str,
) -> Result<&'a VolumeBinding, Obstacle> {
    match (&selected(state, name, claimant)[..], copies(state, name).first()) {
        ([volume], _) => Ok(volume),
        ([], Some(node)) if claimant.is_empty() => Err(Obstacle {
            hint: format!("bind it first: weft volume bind {name} {}", node_name(state, *node)),
            ..unbound(name, claimant)
        }),
        ([], _) => Err(unbound(name, claimant)),
        _ => Err(ambiguity(state, name).unwrap_or_else(|| unbound(name, claimant))),
    }
}

/// Makes the copy on a node the one that counts.
pub fn bind(
    state: &State,
    name: &str,
    claimant: &str,
    target: &Node,
    force: bool,
) -> Result<Choice, Obstacle> {
    let host = &target.description.hostname;
    if target.description.volumes.mounted.contains_key(name) {
        let hint = "to keep tasks on the node, use --constraint node.hostname==NODE";
        return Err(Obstacle::new(format!("volume {name} mounts another file system"), hint));
    }
    let present = state.binding_on(name, target.id).map(|volume| &**volume);
    let mut meant = selected(state, name, claimant);
    if present.is_some_and(|it| meant.contains(&it)) {
        meant = present.into_iter().collect();
    }
    keep_lost(state, &mut meant);
    if let Some(obstacle) = ambiguity(state, name).filter(|_| meant.len() > 1) {
        return Err(obstacle);
    }
    let volume = meant.first().copied();
    let mut claims = volume.map(|it| it.claims.clone()).unwrap_or_default();
    if volume.is_none() && !claimant.is_empty() {
        let service = state.service_named(claimant).ok_or_else(|| unbound(name, claimant))?;
        claims.extend(claims::of_slot(state, service, Slot::Replica(1)));
    }
    if let Some(other) = present.filter(|it| Some(*it) != volume) {
        let is_in_use =
            other.claims.iter().any(|claim| state.service_named(&claim.service).is_some());
        // Unrelated services may share a directory.
        let are_related = |own: &Claim, theirs: &Claim| {
            let services =
                state.service_named(&own.service).zip(state.service_named(&theirs.service));
            services.is_some_and(|(one, two)| {
                one.id == two.id
                    || one.spec.is_rival_of(&two.spec)
                    || are_apart(state, &one.spec, &two.spec)
            })
        };
        let excludes = claims.iter().any(|own| other.claims.iter().any(|it| are_related(own, it)));
        if excludes || (is_in_use && !other.is_path()) {
            let reason =
                format!("{} on {host} belongs to {}", super::title(name), claims::claimants(other));
            return Err(Obstacle::new(reason, "use another node"));
        }
        claims.extend(other.claims.iter().cloned());
    }
    let mut given_up =
        other_copies(state, name, &Vec::from_iter(volume.into_iter().chain(present)));
    given_up.remove(&target.id);
    let mut commands = stop_users(state, name, &given_up, force)?;
    let new = state.new_mark(
        name,
        if name.starts_with('/') { VolumeStage::Marked } else { VolumeStage::Adopted },
    );
    let mark = VolumeMark { id: volume.or(present).map_or(new.id, |it| it.mark.id), ..new };
    let name = name.to_owned();
    commands.push(Command::UnbindVolume {
        name: name.clone(),
        id: mark.id,
        forget: given_up.clone(),
    });
    commands.push(Command::BindVolume {
        name,
        node: target.id,
        mark,
        markers: BTreeSet::new(),
        claims,
    });
    Ok(Choice { commands, given_up })
}

/// Gives up the data of a volume, so that its slots begin anew.
pub fn forget(state: &State, name: &str, claimant: &str, force: bool) -> Result<Choice, Obstacle> {
    let mut meant = selected(state, name, claimant);
    if meant.is_empty() && !claimant.is_empty() {
        return Err(unbound(name, claimant));
    }
    keep_lost(state, &mut meant);
    let mut given_up = other_copies(state, name, &meant);
    let is_kept = |node: NodeId| state.binding_on(name, node).is_some() || name.starts_with('/');
    given_up.extend(forks::unknown(state, name, 0).map(|node| node.id).filter(|id| !is_kept(*id)));
    if given_up.is_empty() {
        return Err(unbound(name, claimant));
    }
    let mut commands = stop_users(state, name, &given_up, force)?;
    let ids =
        meant.iter().map(|volume| volume.mark.id).chain(meant.is_empty().then(Default::default));
    commands.extend(ids.map(|id| Command::UnbindVolume {
        name: name.to_owned(),
        id,
        forget: given_up.clone(),
    }));
    Ok(Choice { commands, given_up })
}

/// Returns a service that would take the volume on a node again after `forget`, because it can run nowhere else.
pub fn returning<'a>(state: &'a State, name: &str, node: NodeId) -> Option<&'a str> {
    let claims = state.binding_on(name, node)?.claims.iter();
    let mut services = claims.filter_map(|claim| state.service_named(&claim.service));
    let is_pinned = |service: &&Arc<Service>| {
        !service.spec.placement.constraints.is_empty()
            && state.nodes().filter(|it| allows(service, it)).map(|it| it.id).eq([node])
    };
    Some(&services.find(is_pinned)?.spec.name)
}

/// Returns the nodes of some volumes, and those with unbound copies that would attract their tasks.
fn other_copies(state: &State, name: &str, meant: &[&VolumeBinding]) -> BTreeSet<NodeId> {
    let mut nodes = copies(state, name);
    for service in state.services() {
        let slots = BTreeSet::from_iter(state.tasks_of(service.id).map(|task| task.slot));
        let last = slots.into_iter().take_while(|_| !service.spec.container.mounts.is_empty());
        let last = last.filter_map(|slot| last_started(state, service, slot));
        nodes.extend(
            last.filter(|task| mounts(state, service, task, name)).filter_map(|task| task.node),
        );
    }
    let means_all = state.volumes_named(name).all(|volume| meant.contains(&&**volume));
    nodes.retain(|id| {
        let stamped = state.node(*id).and_then(|node| node.description.volumes.ids.get(name));
        state.binding_on(name, *id).is_none()
            && !state.is_forgotten(name, *id)
            && !claims::holds_nothing(state, name, *id)
            && (means_all || meant.iter().any(|volume| Some(&volume.mark.id) == stamped))
    });
    // Nobody has seen what these have, so it shows as a fork when they return.
    forks::unknown(state, name, 0).for_each(|node| _ = nodes.remove(&node.id));
    nodes.extend(meant.iter().map(|volume| volume.node));
    nodes
}

/// Returns the commands that stop the tasks that use a volume on these nodes.
fn stop_users(
    state: &State,
    name: &str,
    nodes: &BTreeSet<NodeId>,
    force: bool,
) -> Result<Vec<Command>, Obstacle> {
    let is_user = |task: &&Task| {
        task.is_live()
            && state.service(task.service).is_some_and(|it| mounts(state, it, task, name))
    };
    let users = Vec::from_iter(
        nodes.iter().flat_map(|id| state.tasks_on(*id)).map(|it| &**it).filter(is_user),
    );
    let runs_on =
        |task: &Task| state.node(task.node?).filter(|node| node.in_touch() && has_started(task));
    if let Some((task, node)) = users.iter().find_map(|task| Some((task, runs_on(task)?)))
        && !force
    {
        let data = super::title(name);
        let host = &node.description.hostname;
        return Err(Obstacle::new(
            format!("{data} is in use by {} on {host}", task.name()),
            "use --force to stop the task and leave its data behind",
        ));
    }
    Ok(users
        .iter()
        .map(|task| Command::Stop { task: task.id, desired: Desired::Shutdown })
        .collect())
}
