//! Bindings of volumes, and the copies that were given up.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    State,
    difference::{Pair, of_maps},
    not_found,
};
use crate::{
    command::Applied,
    id::{NodeId, TaskId},
    object::{Meta, NodeState, NodeVolumes, VolumeBinding, VolumeMark, VolumeStage},
    rejected::Rejected,
};

impl State {
    /// Returns the bindings of all volumes, ordered by name.
    pub fn bindings(&self) -> impl Iterator<Item = &Arc<VolumeBinding>> {
        self.bindings.values()
    }

    pub fn binding(&self, volume: &str) -> Option<&Arc<VolumeBinding>> {
        self.bindings.get(volume)
    }

    /// Returns the bindings to a node, which may have been removed.
    pub fn bindings_to(&self, node: NodeId) -> impl Iterator<Item = &Arc<VolumeBinding>> {
        self.bindings().filter(move |binding| binding.node == node)
    }

    /// Returns the names of the bound volumes that exist on a node.
    pub fn volumes_kept_by(&self, node: NodeId) -> Vec<String> {
        let kept = self.bindings_to(node).filter(|it| it.mark.stage != VolumeStage::Reserved);
        kept.map(|binding| binding.name.clone()).collect()
    }

    /// Returns whether the user has given up a node's copy of a volume.
    pub fn is_forgotten(&self, volume: &str, node: NodeId) -> bool {
        let is_noted =
            self.node(node).is_some_and(|it| it.description.volumes.given_up.contains(volume));
        self.forgotten.get(volume).is_some_and(|nodes| nodes.contains(&node))
            || (is_noted && self.binding(volume).is_none_or(|it| it.node != node))
    }

    /// Returns the mark for a new binding. The revision alone may be too low, because the disks
    /// outlast a restore of the cluster.
    pub fn new_mark(&self, volume: &str, stage: VolumeStage) -> VolumeMark {
        let reports = self.nodes().map(|node| &node.description.volumes);
        let known = reports.filter_map(|it| it.generation(volume).max(it.unknown_after));
        let known = known.chain(self.binding(volume).map(|it| it.mark.generation));
        VolumeMark { generation: known.fold(self.revision, u64::max).saturating_add(1), stage }
    }

    pub fn changed_bindings<'a>(&'a self, next: &'a Self) -> Vec<Pair<'a, VolumeBinding>> {
        of_maps(&self.bindings, &next.bindings)
    }

    /// Returns whether both states agree on the nodes that have the data of volumes.
    pub fn has_same_volumes(&self, other: &Self) -> bool {
        self.changed_bindings(other).is_empty()
            && of_maps(&self.forgotten, &other.forgotten).is_empty()
            && of_maps(&self.host_bindings, &other.host_bindings).is_empty()
            && self
                .changed_moves(other)
                .iter()
                .all(|it| it.both().is_some_and(|(old, new)| old.stage == new.stage))
    }

    pub(super) fn bind_volume(
        &mut self,
        name: &str,
        node: NodeId,
        mark: VolumeMark,
        markers: &BTreeSet<TaskId>,
    ) -> Result<Applied, Rejected> {
        if self
            .binding(name)
            .is_some_and(|it| it.node != node || it.mark.generation != mark.generation)
        {
            self.end_moves_of(name);
        }
        self.set_binding(name, node, mark, markers)
    }

    pub(super) fn set_binding(
        &mut self,
        name: &str,
        node: NodeId,
        mark: VolumeMark,
        markers: &BTreeSet<TaskId>,
    ) -> Result<Applied, Rejected> {
        let known = self.binding(name).filter(|it| it.mark.generation == mark.generation);
        let hostname = match (self.node(node), known) {
            (Some(found), _) => found.description.hostname.clone(),
            (None, Some(known)) if known.node == node => known.hostname.clone(),
            (None, _) => return Err(not_found("node", node)),
        };
        let meta = self.binding(name).map_or(Meta::new(self.now), |earlier| {
            let mut meta = earlier.meta;
            meta.touch(self.now);
            meta
        });
        let (name, markers) = (name.to_owned(), markers.clone());
        if mark.stage != VolumeStage::Reserved {
            self.unforget(&name, node);
        }
        let binding = VolumeBinding { name: name.clone(), meta, node, hostname, mark, markers };
        self.bindings.insert_mut(name.clone(), Arc::new(binding));
        Ok(Applied::of(name))
    }

    pub(super) fn unbind_volume(&mut self, name: &str, forget: &BTreeSet<NodeId>) -> Applied {
        self.bindings.remove_mut(name);
        self.end_moves_of(name);
        self.forget_copies(name, forget);
        Applied::of(name)
    }

    pub(super) fn forget_copies(&mut self, name: &str, forget: &BTreeSet<NodeId>) {
        let earlier = self.forgotten.get(name).into_iter().flat_map(|nodes| nodes.iter());
        // The old tasks of a removed node still tell that it had the volume.
        let is_known =
            |node: &NodeId| self.node(*node).is_some() || self.tasks_on(*node).next().is_some();
        let nodes = earlier.chain(forget).copied().filter(is_known).collect();
        self.set_forgotten(name, nodes);
    }

    /// Lets a later volume count where a node has removed a forgotten one.
    pub(super) fn note_removed_volumes(&mut self, node: NodeId, now: &NodeVolumes) {
        let Some(before) = self.node(node).cloned() else { return };
        // Such a copy may have come back into use after the backup. The node's disk will tell.
        if now.unknown_after.is_some() {
            self.forgotten.clone().keys().for_each(|name| self.unforget(name, node));
        }
        let had = before.description.volumes.filled.keys();
        for name in had.filter(|name| !now.filled.contains_key(*name)) {
            self.unforget(name, node);
        }
    }

    fn unforget(&mut self, name: &str, node: NodeId) {
        if let Some(nodes) = self.forgotten.get(name).filter(|nodes| nodes.contains(&node)) {
            let others = nodes.iter().copied().filter(|other| *other != node).collect();
            self.set_forgotten(name, others);
        }
    }

    fn set_forgotten(&mut self, name: &str, nodes: BTreeSet<NodeId>) {
        if nodes.is_empty() {
            self.forgotten.remove_mut(name);
        } else {
            self.forgotten.insert_mut(name.to_owned(), Arc::new(nodes));
        }
    }

    /// Rejects the removal of a node that has the data of bound volumes.
    pub(super) fn check_keeps_no_volumes(&self, id: NodeId, name: &str) -> Result<(), Rejected> {
        let volumes = self.volumes_kept_by(id);
        if volumes.is_empty() {
            return Ok(());
        }
        let noun = if volumes.len() == 1 { "volume" } else { "volumes" };
        let first = match self.node(id) {
            Some(node) if node.left => format!("let {name} join again, then "),
            Some(node) if node.state != NodeState::Ready => format!("start {name}, then "),
            Some(_) | None => String::new(),
        };
        Err(Rejected::Forbidden {
            what: format!("node {name} cannot be removed"),
            why: format!("it has the data of {noun} {}", volumes.join(", ")),
            hint: format!(
                "to move the data: {first}weft node drain {name}; to give it up: weft volume \
                 forget {}; or weft node rm --force {name}",
                volumes.join(" ")
            ),
        })
    }
}
