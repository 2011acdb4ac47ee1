//! The volumes that must move together, and the tasks that use them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use weft_model::{
    NodeId, Service, ServiceId, State, Task,
    object::{MoveSpec, Slot, VolumeMark},
    spec::Mount,
};

use crate::{templates, volumes};

type Volumes = BTreeMap<String, VolumeMark>;
/// The names of the volumes that each slot mounts.
type Mounts = BTreeMap<(ServiceId, Slot), BTreeSet<String>>;

/// Volumes of one node, of which no task mounts one together with a volume outside of the group.
#[derive(Clone, Debug)]
pub struct Group {
    pub node: NodeId,
    pub volumes: Volumes,
    pub(super) slots: BTreeSet<(ServiceId, Slot)>,
}

impl Group {
    /// Returns the group that contains these volumes of a node.
    pub fn around<'a>(
        state: &State,
        node: NodeId,
        names: impl IntoIterator<Item = &'a String>,
    ) -> Self {
        Self::grow(state, node, &mounts_on(state, node), names.into_iter().cloned().collect())
    }

    /// Returns the groups of all volumes that are bound to a node.
    pub(super) fn all_on(state: &State, node: NodeId) -> Vec<Self> {
        let (mounts, mut groups) = (mounts_on(state, node), Vec::<Self>::new());
        for name in state.volumes_kept_by(node) {
            let holds_no_slot =
                name.starts_with('/') && !mounts.values().any(|it| it.contains(&name));
            if !holds_no_slot && !groups.iter().any(|group| group.volumes.contains_key(&name)) {
                groups.push(Self::grow(state, node, &mounts, vec![name]));
            }
        }
        groups
    }

    fn grow(state: &State, node: NodeId, mounts: &Mounts, mut names: Vec<String>) -> Self {
        let mut group = Self { node, volumes: Volumes::new(), slots: BTreeSet::new() };
        while let Some(name) = names.pop() {
            for (slot, others) in mounts {
                if others.contains(&name) && group.slots.insert(*slot) {
                    names.extend(others.iter().filter(|other| **other != name).cloned());
                }
            }
            group.volumes.extend(state.binding_on(&name, node).map(|binding| (name, binding.mark)));
        }
        group
    }

    pub fn spec(&self, target: NodeId, drains: bool) -> MoveSpec {
        let (volumes, services) = (self.volumes.clone(), self.services());
        MoveSpec { volumes, source: self.node, target, services, drains }
    }

    /// Returns whether the slot of a task moves with the group.
    pub(crate) fn has(&self, task: &Task) -> bool {
        self.slots.contains(&(task.service, task.slot))
    }

    pub(crate) fn services(&self) -> BTreeSet<ServiceId> {
        self.slots.iter().map(|(service, _)| *service).collect()
    }

    /// Returns the tasks that may have the volumes open.
    pub fn holders<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a Arc<Task>> {
        holders(state, self.node, &self.volumes)
    }
}

/// Goes by the specs and by the tasks, which differ during an update.
fn mounts_on(state: &State, node: NodeId) -> Mounts {
    let mut mounts = Mounts::new();
    let mut add = |service: &Service, slot, usage: volumes::Use| {
        if volumes::claims::volume_of(state, service, slot, &usage)
            .is_some_and(|it| it.node == node)
        {
            mounts.entry((service.id, slot)).or_default().insert(usage.name);
        }
    };
    for service in state.services() {
        volumes::all_uses(state, service).for_each(|(slot, it)| add(service, slot, it));
    }
    for task in state.tasks_on(node).filter(|task| task.is_live()) {
        let Some(service) = state.service(task.service) else { continue };
        let uses = volumes::uses(state, service, &task.container, task.slot);
        uses.into_iter().for_each(|it| add(service, task.slot, it));
    }
    mounts
}

/// Returns the tasks of a node that may have one of the volumes open, whether they follow its
/// binding or not.
pub(super) fn holders<'a>(
    state: &'a State,
    node: NodeId,
    volumes: &'a Volumes,
) -> impl Iterator<Item = &'a Arc<Task>> {
    let tasks = state.tasks_on(node).filter(|task| !task.status.state.is_final());
    tasks.filter(move |task| mounts_any(state, task, volumes))
}

/// Returns all tasks of a move's services that mount its volumes, also those that have ended.
pub fn users<'a>(state: &'a State, spec: &'a MoveSpec) -> impl Iterator<Item = &'a Arc<Task>> {
    let tasks = spec.services.iter().flat_map(move |service| state.tasks_of(*service));
    tasks.filter(move |task| mounts_any(state, task, &spec.volumes))
}

fn mounts_any(state: &State, task: &Task, volumes: &Volumes) -> bool {
    if task.container.mounts.is_empty() {
        return false;
    }
    let expanded = templates::expanded(task, state).ok().flatten();
    let mut mounts = expanded.as_ref().unwrap_or(&task.container).mounts.iter();
    mounts.any(|mount| matches!(mount, Mount::Volume { name, .. } if volumes.contains_key(name)))
}
