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
        all.filter(|(name, _)| self.binding(name).is_none_or(|it| it.node != node.id))
    }

    pub fn copies_on(&self, node: &Node) -> BTreeMap<String, CopyStatus> {
        let with_status = |(name, generation): (&String, &u64)| {
            Some((name.clone(), self.copy_status(node, name, *generation)?))
        };
        self.unbound_on(node).filter_map(with_status).collect()
    }

    fn copy_status(&self, node: &Node, name: &str, generation: u64) -> Option<CopyStatus> {
        let moved = name.rsplit_once(NodeVolumes::MOVED).map(|(stem, _)| stem);
        let (binding, is_forgotten) =
            (self.binding(moved.unwrap_or(name)), self.is_forgotten(name, node.id));
        let is_former = moved.is_some() || (is_forgotten && generation > 0);
        if is_former && binding.is_some_and(|it| !self.replaces(it, generation)) {
            return Some(CopyStatus::Needed);
        }
        // A service that can run nowhere else takes such a copy into use again.
        let is_pinned = |service: &Service| {
            let constraints = &service.spec.placement.constraints;
            let allows = |node: &Node| constraints.iter().all(|constraint| constraint.allows(node));
            !constraints.is_empty()
                && self.would_mount(service, node, name)
                && self.nodes().all(|other| other.id == node.id || !allows(other))
        };
        if is_forgotten && !self.services().any(|service| is_pinned(service)) {
            return Some(CopyStatus::GivenUp(generation));
        }
        self.services()
            .any(|service| self.would_mount(service, node, name) || self.lacks_copy(service, name))
            .then_some(CopyStatus::Needed)
    }

    /// Returns whether the constraints of a service exclude every copy of a volume that it mounts, as
    /// after its label has moved. Any of the copies may then be its own.
    fn lacks_copy(&self, service: &Service, volume: &str) -> bool {
        let constraints = &service.spec.placement.constraints;
        let is_mounted = service.spec.container.mounts.iter().any(|mount| {
            matches!(mount, Mount::Volume { name, scope: VolumeScope::Cluster, .. } if name == volume)
        });
        let has_usable_copy = |node: &Node| {
            let has_copy = node.description.volumes.filled.contains_key(volume)
                || self.binding(volume).is_some_and(|binding| binding.node == node.id);
            has_copy && constraints.iter().all(|constraint| constraint.allows(node))
        };
        is_mounted
            && service.spec.mode.replicas().is_some()
            && !constraints.is_empty()
            && !self.nodes().any(|node| has_usable_copy(node))
    }

    /// Returns whether the node of a binding is seen to have a later copy than this generation.
    fn replaces(&self, binding: &VolumeBinding, generation: u64) -> bool {
        self.node(binding.node).filter(|node| node.in_touch()).is_some_and(|node| {
            let volumes = &node.description.volumes;
            volumes.unknown_after.is_none() && volumes.generation(&binding.name) > Some(generation)
        })
    }

    fn would_mount(&self, service: &Service, node: &Node, volume: &str) -> bool {
        let allows =
            |node: &Node| service.spec.placement.constraints.iter().all(|it| it.allows(node));
        let follows_binding = || {
            let bound = self.binding(volume).and_then(|it| self.node(it.node));
            service.spec.mode.replicas().is_some() && bound.is_some_and(|node| allows(node))
        };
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
        is_mounted && allows(node) && !follows_binding()
    }
}
