//! Placement beside other services, or apart from them.

use std::{collections::BTreeSet, sync::Arc};

use weft_model::{NodeId, Service, ServiceId, State, Task, object::Slot, spec::Affinity, stack};

use crate::volumes::{self, Home};

/// Reason why the tasks on a node rule out another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Conflict {
    /// The service to run beside does not exist.
    Unknown(String),
    /// The named service excludes that of the task.
    ExcludedBy(String),
    /// The same for a service that the readers of the task's stack may not see.
    ExcludedFromOutside,
    /// The task's service excludes the named one.
    Present(String),
    /// The service to run beside has no task on the node.
    Absent(String),
}

impl Conflict {
    pub(crate) fn explain(&self, nodes: &str) -> String {
        match self {
            Self::Unknown(name) => format!("constraint service=={name}: no such service"),
            Self::ExcludedBy(name) => {
                format!("excluded by a constraint of service {name} on {nodes}")
            }
            Self::ExcludedFromOutside => {
                format!("excluded by a constraint of a service outside of its stack on {nodes}")
            }
            Self::Present(name) => format!("constraint service!={name}: {name} is on {nodes}"),
            Self::Absent(name) => {
                format!("constraint service=={name}: {name} has no task on {nodes}")
            }
        }
    }

    pub(crate) fn hint(&self) -> &'static str {
        match self {
            Self::Unknown(_) | Self::Absent(_) => "start that service, or remove the constraint",
            Self::ExcludedBy(_) | Self::ExcludedFromOutside | Self::Present(_) => {
                "add nodes, scale down, or remove the constraint"
            }
        }
    }
}

/// Returns why the task of a slot may not be on a node, by the constraints of any service.
pub(crate) fn conflict(
    state: &State,
    service: &Service,
    slot: Slot,
    node: NodeId,
) -> Option<Conflict> {
    own_conflict(state, service, slot, node).or_else(|| {
        let mut others = referring(state, service, Affinity::Apart);
        let other = others.find(|other| occupies(state, other, node, (service, slot)))?;
        let own = stack::name(&service.spec.labels);
        if own.is_some() && own != stack::name(&other.spec.labels) {
            return Some(Conflict::ExcludedFromOutside);
        }
        Some(Conflict::ExcludedBy(other.spec.name.clone()))
    })
}

/// Like [`conflict`], by the service's own constraints.
pub(crate) fn own_conflict(
    state: &State,
    service: &Service,
    slot: Slot,
    node: NodeId,
) -> Option<Conflict> {
    service.spec.placement.affinities().find_map(|(affinity, name)| {
        match (affinity, state.partner(service, name)) {
            (Affinity::Beside, None) => Some(Conflict::Unknown(name.to_owned())),
            (Affinity::Beside, Some(other)) => {
                (!is_on(state, other, node)).then(|| Conflict::Absent(name.to_owned()))
            }
            (Affinity::Apart, other) => occupies(state, other?, node, (service, slot))
                .then(|| Conflict::Present(name.to_owned())),
        }
    })
}

/// Returns whether a task would not be placed on its node again.
pub(crate) fn is_misplaced(state: &State, service: &Service, task: &Task) -> bool {
    task.node.is_some_and(|node| conflict(state, service, task.slot, node).is_some())
}

/// Returns whether a task that must not meet the slot's task is still stopping on the node.
pub(crate) fn awaits_stop(state: &State, service: &Service, slot: Slot, node: NodeId) -> bool {
    let own = state.partners(service, Affinity::Apart);
    own.chain(referring(state, service, Affinity::Apart)).any(|other| {
        let mut open = open_tasks(state, other, node);
        open.any(|task| !task.is_live() && (task.service, task.slot) != (service.id, slot))
    })
}

/// Returns the nodes with tasks that were placed beside the service, and would not follow it.
pub(crate) fn accompanied_on(state: &State, service: &Service) -> BTreeSet<NodeId> {
    let others = referring(state, service, Affinity::Beside)
        .filter(|other| other.spec.mode.replicas().is_some());
    let tasks = others.flat_map(|other| state.tasks_of(other.id));
    tasks.filter(|task| task.is_live()).filter_map(|task| task.node).collect()
}

pub(crate) fn is_on(state: &State, service: &Service, node: NodeId) -> bool {
    open_tasks(state, service, node).any(|task| task.is_live())
}

/// Returns the services for which the tasks of others may call for a decision.
pub(crate) fn involved(state: &State) -> impl Iterator<Item = ServiceId> {
    state.services_with_affinity().flat_map(|service| {
        state.partners(service, Affinity::Apart).chain([service]).map(|it| it.id)
    })
}

/// Returns a warning for each name that no service has. A mistyped exclusion shows nowhere else.
pub fn notices(state: &State, service: &Service) -> impl Iterator<Item = String> {
    let names = service.spec.placement.affinities().map(|(_, name)| name);
    names.filter(|name| state.partner(service, name).is_none()).map(|name| {
        format!("a constraint of {} names service {name}, which does not exist", service.spec.name)
    })
}

/// Returns the services that have this affinity to `service`.
fn referring<'a>(
    state: &'a State,
    service: &Service,
    affinity: Affinity,
) -> impl Iterator<Item = &'a Arc<Service>> {
    let all = state.services_with_affinity();
    all.filter(move |other| state.partners(other, affinity).any(|it| it.id == service.id))
}

/// Returns whether `other` keeps the task of a slot off the node. A service that can run nowhere
/// else, because of a volume, does not lose its node while it restarts.
fn occupies(
    state: &State,
    other: &Service,
    node: NodeId,
    (service, slot): (&Service, Slot),
) -> bool {
    let is_rival = |task: &Task| task.is_live() && (task.service, task.slot) != (service.id, slot);
    let returns = |(slot, usage): (Slot, volumes::Use)| {
        volumes::claims::volume_of(state, other, slot, &usage)
            .is_some_and(|binding| binding.node == node)
            && state.tasks_of(other.id).any(|task| task.slot == slot && is_rival(task))
    };
    open_tasks(state, other, node).any(|task| is_rival(task))
        || (volumes::all_uses(state, other).any(returns)
            && volumes::home(state, service, slot) == Home::Anywhere)
}

fn open_tasks<'a>(
    state: &'a State,
    service: &Service,
    node: NodeId,
) -> impl Iterator<Item = &'a Arc<Task>> {
    state.tasks_on(node).filter(|task| task.service == service.id && !task.status.state.is_final())
}
