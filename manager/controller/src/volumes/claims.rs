//! Which volume of a name a slot gets.
//!
//! The name is resolved once, for the slot's first task. That task records a claim, and from then on
//! only the claim counts: no label, constraint or image can lead the slot to other data.

use std::collections::BTreeMap;

use weft_model::{
    Desired, NodeId, Service, State,
    object::{Claim, Slot, VolumeBinding},
    stack,
};

use super::{
    Obstacle, Use, all_uses, candidates, last_started, mounts, needs_binding, node_name, uses,
};
use crate::constraints::{allows, are_apart, differ};

/// The data that a slot finds under a name.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Place<'a> {
    Volume(&'a VolumeBinding),
    /// The slot's last task has used it on this node, and no claim is recorded yet.
    Last(NodeId),
    /// A volume that has yet to be bound.
    New,
    /// Whatever its node has.
    Unbound,
    Undecided(Obstacle),
}

/// Returns the service whose data the tasks use. A one-off command has that of its service.
fn owner<'a>(state: &'a State, service: &'a Service) -> &'a Service {
    service.spec.container.one_off.and_then(|id| state.service(id)).map_or(service, |it| it)
}

/// Returns the claim that a task of the slot records. Jobs and one-off commands only follow others.
pub(crate) fn of_slot(state: &State, service: &Service, slot: Slot) -> Option<Claim> {
    let Slot::Replica(slot) = slot else { return None };
    let spec = &service.spec;
    (state.has_latest_level() && !spec.mode.is_job()).then(|| Claim {
        service: spec.name.clone(),
        slot,
        stack: stack::name(&spec.labels).unwrap_or_default().to_owned(),
    })
}

/// Returns the volume on which a slot has a claim.
pub fn claimed<'a>(
    state: &'a State,
    service: &Service,
    slot: Slot,
    name: &str,
) -> Option<&'a VolumeBinding> {
    let is_own =
        |claim: &Claim| claim.service == service.spec.name && Slot::Replica(claim.slot) == slot;
    state.volumes_named(name).find(|volume| volume.claims.iter().any(is_own)).map(|it| &**it)
}

/// Returns the volume that a slot has or would get.
pub fn volume_of<'a>(
    state: &'a State,
    service: &'a Service,
    slot: Slot,
    usage: &Use,
) -> Option<&'a VolumeBinding> {
    match resolve(state, service, slot, usage) {
        Place::Volume(volume) => Some(volume),
        Place::Last(_) | Place::New | Place::Unbound | Place::Undecided(_) => None,
    }
}

/// Returns whether a node has found that a path is no directory of its disks.
pub(crate) fn holds_nothing(state: &State, name: &str, node: NodeId) -> bool {
    state.node(node).is_some_and(|it| it.description.volumes.other_paths.contains(name))
}

pub(crate) fn resolve<'a>(
    state: &'a State,
    service: &'a Service,
    slot: Slot,
    usage: &Use,
) -> Place<'a> {
    let owner = owner(state, service);
    let name = &usage.name;
    if let Some(volume) = claimed(state, owner, slot, name) {
        return Place::Volume(volume);
    }
    if let Some(node) = last_node(state, service, slot, usage) {
        return match state.binding_on(name, node) {
            Some(volume) => Place::Volume(volume),
            None if usage.is_sole && !holds_nothing(state, name, node) => Place::Last(node),
            None => Place::Unbound,
        };
    }
    // The replicas of a stack have a directory on each node; those of a project share their host's.
    let follows_siblings = !usage.is_path() || owner.spec.in_project || owner.id != service.id;
    let mut of_siblings = state.volumes_named(name).filter(|it| it.is_claimed_by(&owner.spec.name));
    match of_siblings.next().filter(|_| follows_siblings) {
        Some(volume) => Place::Volume(volume),
        None if usage.is_path() => first_directory(state, owner, slot, usage),
        None => first_volume(state, service, usage),
    }
}

/// Returns the node on which the last task of a slot has used data that the user has not given up.
fn last_node(state: &State, service: &Service, slot: Slot, usage: &Use) -> Option<NodeId> {
    if service.spec.mode.is_job() || !(usage.is_sole || usage.writes) {
        return None;
    }
    let last = last_started(state, service, slot).filter(|task| task.desired != Desired::Remove)?;
    let node = last.node.filter(|_| mounts(state, service, last, &usage.name))?;
    // A volume that was made after the task had lost its own is another one.
    let is_replaced = state.binding_on(&usage.name, node).is_some_and(|volume| {
        !volume.claims.is_empty() && !last.is_live() && volume.meta.created >= last.meta.created
    });
    (!is_replaced && !state.is_forgotten(&usage.name, node)).then_some(node)
}

fn is_allowed(state: &State, service: &Service, volume: &VolumeBinding) -> bool {
    match state.node(volume.node) {
        Some(node) => allows(service, node),
        None => service.spec.placement.constraints.is_empty(),
    }
}

/// Finds the directory that another service of the stack has, or that a removed one has left.
fn first_directory<'a>(
    state: &'a State,
    service: &'a Service,
    slot: Slot,
    usage: &Use,
) -> Place<'a> {
    let Some(stack) = stack::name(&service.spec.labels) else { return Place::New };
    let leads_here = |claim: &Claim| {
        claim.stack == stack
            && claim.service != service.spec.name
            && match state.service_named(&claim.service) {
                Some(_) => service.spec.mode.replicas() == Some(1),
                None => Slot::Replica(claim.slot) == slot,
            }
    };
    let mut found = state.volumes_named(&usage.name).filter(|volume| {
        volume.claims.iter().any(leads_here)
            && is_allowed(state, service, volume)
            && other_writer(state, service, slot, volume).is_none()
    });
    found.next().filter(|_| found.next().is_none()).map_or(Place::New, |it| Place::Volume(it))
}

fn first_volume<'a>(state: &'a State, service: &'a Service, usage: &Use) -> Place<'a> {
    let owner = owner(state, service);
    let name = &usage.name;
    if let Some(obstacle) = unreachable_writer(state, owner, usage) {
        return Place::Undecided(obstacle);
    }
    let all = Vec::from_iter(state.volumes_named(name).map(|it| &**it));
    let has_own = usage.writes && !owner.spec.mode.is_job();
    let mut free = all.clone();
    free.retain(|volume| {
        !has_own || other_writer(state, owner, Slot::Replica(1), volume).is_none()
    });
    // One name is one volume. Only among several do the constraints choose.
    free.retain(|volume| all.len() == 1 || is_allowed(state, owner, volume));
    match free[..] {
        [] if needs_binding(state, service, usage) => Place::New,
        [] => Place::Unbound,
        [volume] => Place::Volume(volume),
        [volume, ..] if !has_own => Place::Volume(volume),
        _ => {
            let nodes = Vec::from_iter(free.iter().map(|it| node_name(state, it.node))).join(", ");
            Place::Undecided(Obstacle::new(
                format!("there are volumes named {name} on {nodes}"),
                format!("choose one: weft volume bind --service {} {name} NODE", owner.spec.name),
            ))
        }
    }
}

/// Returns the service with a claim on a volume that a new slot must not write too.
fn other_writer<'a>(
    state: &'a State,
    service: &Service,
    slot: Slot,
    volume: &VolumeBinding,
) -> Option<&'a Service> {
    let own = &service.spec;
    volume.claims.iter().find_map(|claim| {
        let other = state.service_named(&claim.service)?;
        let excludes = if other.id == service.id {
            // Where a mount names the slot, the mounts that do not are common to all members.
            let is_members_data = service.has_members() && !own.has_data_by_slot();
            is_members_data && volume.is_path() && Slot::Replica(claim.slot) != slot
        } else {
            // A rival without replicas may be this service under its former name.
            let is_rival = own.is_rival_of(&other.spec)
                && (other.spec.wants_tasks() || differ(own, &other.spec));
            (is_rival || are_apart(state, own, &other.spec)) && writes(state, other, &volume.name)
        };
        excludes.then_some(&**other)
    })
}

fn writes(state: &State, service: &Service, name: &str) -> bool {
    all_uses(state, service).any(|(_, usage)| usage.name == name && usage.writes)
}

/// Returns why a reader could only get an empty volume: it can meet no service that writes the name.
fn unreachable_writer(state: &State, reader: &Service, usage: &Use) -> Option<Obstacle> {
    let name = &usage.name;
    if usage.writes || state.is_bound(name) {
        return None;
    }
    let writers = Vec::from_iter(candidates(state, name).filter(|it| writes(state, it, name)));
    let writer = writers
        .first()
        .filter(|_| writers.iter().all(|it| are_apart(state, &reader.spec, &it.spec)))?;
    let writer = &writer.spec.name;
    let own = &reader.spec.name;
    Some(Obstacle::new(
        format!(
            "volume {name} belongs to {writer}, and the constraints of {own} exclude its nodes"
        ),
        format!("give {own} the constraints of {writer}, or none"),
    ))
}

/// Returns the nodes on which a slot without a claim would find the data of others, each with that volume.
pub(crate) fn taken<'a>(
    state: &'a State,
    service: &'a Service,
    slot: Slot,
) -> BTreeMap<NodeId, &'a VolumeBinding> {
    let mut all = BTreeMap::new();
    for usage in uses(state, service, &service.spec.container, slot) {
        if state.is_bound(&usage.name) && resolve(state, service, slot, &usage) == Place::New {
            let others = state.volumes_named(&usage.name).filter(|volume| {
                !volume.is_path()
                    || other_writer(state, owner(state, service), slot, volume).is_some()
            });
            all.extend(others.map(|volume| (volume.node, &**volume)));
        }
    }
    // A move brings another volume of the name to its target.
    let arriving =
        all.values().filter_map(|volume| Some((state.move_from(volume)?.spec.target, *volume)));
    all.extend(Vec::from_iter(arriving));
    all
}

/// Returns the names of the services that have claimed a volume.
pub fn claimants(volume: &VolumeBinding) -> String {
    let mut names = Vec::from_iter(volume.claims.iter().map(|claim| claim.service.as_str()));
    names.dedup();
    if names.is_empty() { "another service".to_owned() } else { names.join(", ") }
}
