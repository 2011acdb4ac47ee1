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
    object::{
        Claim, Meta, Node, NodeState, NodeVolumes, VolumeBinding, VolumeId, VolumeMark, VolumeStage,
    },
    rejected::Rejected,
    spec::data_paths,
};

impl State {
    /// Returns the bindings of all volumes, ordered by name.
    pub fn bindings(&self) -> impl Iterator<Item = &Arc<VolumeBinding>> {
        self.bindings.values()
    }

    /// Returns the volumes of a name, of which each node has at most one.
    pub fn volumes_named<'a>(
        &'a self,
        name: &str,
    ) -> impl Iterator<Item = &'a Arc<VolumeBinding>> + use<'a> {
        let with_ids = self.bindings.range(format!("{name}@")..format!("{name}A"));
        // The name of a directory may contain the separator.
        let length = name.len();
        let with_ids = with_ids.map(|(_, volume)| volume).filter(move |it| it.name.len() == length);
        self.bindings.get(name).into_iter().chain(with_ids)
    }

    /// Returns the volume of a name, unless there are several.
    pub fn binding(&self, name: &str) -> Option<&Arc<VolumeBinding>> {
        let mut all = self.volumes_named(name);
        all.next().filter(|_| all.next().is_none())
    }

    pub fn binding_on(&self, name: &str, node: NodeId) -> Option<&Arc<VolumeBinding>> {
        self.volumes_named(name).find(|volume| volume.node == node)
    }

    pub fn is_bound(&self, name: &str) -> bool {
        self.volumes_named(name).next().is_some()
    }

    /// Returns the bindings to a node, which may have been removed.
    pub fn bindings_to(&self, node: NodeId) -> impl Iterator<Item = &Arc<VolumeBinding>> {
        self.bindings().filter(move |binding| binding.node == node)
    }

    /// Returns the names of the volumes that exist on a node, and the directories that hold a service there.
    pub fn volumes_kept_by(&self, node: NodeId) -> Vec<String> {
        let holds = |claim: &Claim| {
            let service = self.service_named(&claim.service);
            service.is_some_and(|it| !data_paths(&it.spec.container).is_empty())
        };
        let kept = self.bindings_to(node).filter(|volume| {
            volume.mark.stage != VolumeStage::Reserved
                && (!volume.is_path() || volume.claims.iter().any(holds))
        });
        kept.map(|binding| binding.name.clone()).collect()
    }

    /// Returns whether the user has given up a node's copy of a volume.
    pub fn is_forgotten(&self, volume: &str, node: NodeId) -> bool {
        let is_noted =
            self.node(node).is_some_and(|it| it.description.volumes.given_up.contains(volume));
        self.forgotten.get(volume).is_some_and(|nodes| nodes.contains(&node))
            || (is_noted && self.binding_on(volume, node).is_none())
    }

    /// Returns the mark for a new binding. The revision alone may be too low, because the disks
    /// outlast a restore of the cluster.
    pub fn new_mark(&self, volume: &str, stage: VolumeStage) -> VolumeMark {
        let reports = self.nodes().map(|node| &node.description.volumes);
        let known = reports.filter_map(|it| it.generation(volume).max(it.unknown_after));
        let known = known.chain(self.volumes_named(volume).map(|it| it.mark.generation));
        let generation = known.fold(self.revision, u64::max).saturating_add(1);
        VolumeMark { generation, stage, id: self.new_volume_id(volume) }
    }

    /// Returns an ID that no volume of this name has had; an unknown one while a node would not understand it.
    pub fn new_volume_id(&self, name: &str) -> VolumeId {
        let Some(cluster) = self.cluster().filter(|_| self.has_latest_level()) else {
            return VolumeId::default();
        };
        let mut ids = (self.revision..).map(|serial| VolumeId::new(cluster.id, serial));
        let reported =
            Vec::from_iter(self.nodes().filter_map(|it| it.description.volumes.ids.get(name)));
        let taken =
            BTreeSet::from_iter(self.volumes_named(name).map(|it| &it.mark.id).chain(reported));
        ids.find(|id| !taken.contains(id)).expect("the serial numbers do not end")
    }

    /// Returns whether a node's unbound volume may be a copy of this one, so that their generations compare.
    pub fn may_be_copy_of(&self, volume: &VolumeBinding, node: &Node) -> bool {
        let id = node.description.volumes.ids.get(&volume.name).copied().unwrap_or_default();
        // A volume that was given up and made again has another ID, which a restored cluster does not know.
        let is_of_other = id.is_known()
            && id != volume.mark.id
            && (self.cluster().is_some_and(|cluster| !id.is_of(cluster.id))
                || self.volumes_named(&volume.name).any(|other| other.mark.id == id));
        !is_of_other && self.binding_on(&volume.name, node.id).is_none()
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
        claims: &BTreeSet<Claim>,
    ) -> Result<Applied, Rejected> {
        if let Some(earlier) = self.replaced_volume(name, node, mark.id).cloned()
            && (earlier.node != node || earlier.mark.generation != mark.generation)
        {
            self.end_moves_of(&earlier);
        }
        self.set_binding(name, node, mark, markers, claims)
    }

    fn replaced_volume(
        &self,
        name: &str,
        node: NodeId,
        id: VolumeId,
    ) -> Option<&Arc<VolumeBinding>> {
        self.bindings.get(&key(name, id)).or_else(|| self.binding_on(name, node))
    }

    pub(super) fn set_binding(
        &mut self,
        name: &str,
        node: NodeId,
        mark: VolumeMark,
        markers: &BTreeSet<TaskId>,
        claims: &BTreeSet<Claim>,
    ) -> Result<Applied, Rejected> {
        let earlier = self.replaced_volume(name, node, mark.id).cloned();
        let known = earlier.as_ref().filter(|it| it.mark.generation == mark.generation);
        let hostname = match (self.node(node), known) {
            (Some(found), _) => found.description.hostname.clone(),
            (None, Some(known)) if known.node == node => known.hostname.clone(),
            (None, _) => return Err(not_found("node", node)),
        };
        let mut meta = Meta::new(self.now);
        if let Some(earlier) = &earlier {
            meta = earlier.meta;
            meta.touch(self.now);
            self.bindings.remove_mut(&key(name, earlier.mark.id));
        }
        if self.binding_on(name, node).is_some() {
            return Err(Rejected::Forbidden {
                what: format!("volume {name} cannot be bound to {hostname}"),
                why: "it has another volume of that name".to_owned(),
                hint: "use another node".to_owned(),
            });
        }
        if mark.stage != VolumeStage::Reserved {
            self.unforget(name, node);
        }
        let machine =
            self.node(node).map(|found| &found.description.machine).or(known.map(|it| &it.machine));
        let binding = VolumeBinding {
            machine: machine.filter(|_| name.starts_with('/')).cloned().unwrap_or_default(),
            name: name.to_owned(),
            meta,
            node,
            hostname,
            mark,
            markers: markers.clone(),
            claims: claims.clone(),
        };
        self.bindings.insert_mut(key(name, mark.id), Arc::new(binding));
        Ok(Applied::of(name))
    }

    pub(super) fn unbind_volume(
        &mut self,
        name: &str,
        id: VolumeId,
        forget: &BTreeSet<NodeId>,
    ) -> Applied {
        if let Some(volume) = self.bindings.get(&key(name, id)).cloned() {
            self.bindings.remove_mut(&key(name, id));
            self.end_moves_of(&volume);
        }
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

fn key(name: &str, id: VolumeId) -> String {
    if id.is_known() { format!("{name}@{id}") } else { name.to_owned() }
}
