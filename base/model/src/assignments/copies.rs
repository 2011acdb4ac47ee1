//! Tells a node which of its unbound volumes it must keep, and which were given up.

use std::collections::BTreeMap;

use crate::{
    object::{CopyStatus, Node, NodeVolumes, Service, VolumeBinding},
    spec::{Mount, VolumeScope},
    state::State,
};

impl State {
    /// Returns the volumes of a node that are not bound to it, and their generations.
    pub(crate) fn unbound_on<'a>(
        &'a self,
        node: &'a Node,
    ) -> impl Iterator<Item = (&'a String, &'a u64)> {
        let NodeVolumes { filled, empty, .. } = &node.description.volumes;
        let all = filled.iter().chain(empty);
        all.filter(|(name, _)| self.binding_on(name, node.id).is_none())
    }

    pub fn copies_on(&self, node: &Node) -> BTreeMap<String, CopyStatus> {
        let with_status = |(name, generation): (&String, &u64)| {
            Some((name.clone(), self.copy_status(node, name, *generation)?))
        };
        self.unbound_on(node).filter_map(with_status).collect()
    }

    fn copy_status(&self, node: &Node, name: &str, generation: u64) -> Option<CopyStatus> {
        let moved = name.rsplit_once(NodeVolumes::MOVED).map(|(stem, _)| stem);
        let is_forgotten = self.is_forgotten(name, node.id);
        let is_former = moved.is_some() || (is_forgotten && generation > 0);
        let id = node.description.volumes.ids.get(name);
        let mut successors = self.volumes_named(moved.unwrap_or(name)).filter(|volume| {
            volume.mark.generation > generation || id.is_none_or(|id| *id == volume.mark.id)
        });
        if is_former && successors.any(|it| !self.replaces(it, generation)) {
            return Some(CopyStatus::Needed);
        }
        if is_forgotten {
            return Some(CopyStatus::GivenUp(generation));
        }
        self.services().any(|it| self.would_mount(it, node, name)).then_some(CopyStatus::Needed)
    }

    /// Returns whether the node of a binding is seen to have a later copy than this generation.
    fn replaces(&self, binding: &VolumeBinding, generation: u64) -> bool {
        self.node(binding.node).filter(|node| node.in_touch()).is_some_and(|node| {
            let volumes = &node.description.volumes;
            volumes.unknown_after.is_none() && volumes.generation(&binding.name) > Some(generation)
        })
    }

    fn would_mount(&self, service: &Service, node: &Node, volume: &str) -> bool {
        let has_claim =
            || self.volumes_named(volume).any(|it| it.is_claimed_by(&service.spec.name));
        let value = |field: &str| match field {
            ".Service.ID" => Some(service.id.to_string()),
            ".Service.Name" => Some(service.spec.name.clone()),
            ".Node.Hostname" => Some(node.description.hostname.clone()),
            ".Node.ID" => Some(node.id.to_string()),
            ".Task.Slot" if service.spec.mode.replicas().is_none() => Some(node.id.to_string()),
            _ => None,
        };
        let is_mounted = service.spec.container.mounts.iter().any(|mount| {
            let Mount::Volume { name, scope: VolumeScope::Cluster, .. } = mount else {
                return false;
            };
            name == volume || name.contains("{{") && crate::fields::expand(name, value) == volume
        });
        is_mounted && !has_claim()
    }
}
