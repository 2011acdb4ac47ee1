//! The times of the backups of the cluster and its volumes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::State;
use crate::{
    id::NodeId,
    object::{Node, NodeHealth},
    time::Time,
};

impl State {
    /// Returns the times of the recent backups, by volume or [`NodeHealth::CLUSTER_STATE`]. A volume may
    /// have moved, and any manager may have saved the state.
    pub fn backups(&self) -> BTreeMap<String, BTreeSet<Time>> {
        self.backups_with(self.nodes().map(|node| &**node))
    }

    /// Returns whether backups have a key of their own that nobody has been shown. Managers of the
    /// previous release could not record that.
    pub fn awaits_saving_of_backup_key(&self) -> bool {
        self.level() >= crate::schema::LEVEL
            && self
                .cluster()
                .is_some_and(|it| it.spec.autolock.is_none() && !it.backup_key_is_saved)
    }

    /// Keeps the times of a node that is about to be removed: its backups have probably ended with it.
    pub(super) fn keep_backups(&mut self, id: NodeId) {
        let Some(node) = self.node(id) else { return };
        let mut kept = self.backups_with([&**node]);
        kept.retain(|name, _| name == NodeHealth::CLUSTER_STATE || self.is_bound(name));
        for times in kept.values_mut() {
            *times = times.iter().rev().take(NodeHealth::BACKUPS_KEPT).copied().collect();
        }
        if let Some(cluster) = &mut self.cluster {
            Arc::make_mut(cluster).former_backups = kept;
        }
    }

    fn backups_with<'a>(
        &self,
        nodes: impl IntoIterator<Item = &'a Node>,
    ) -> BTreeMap<String, BTreeSet<Time>> {
        let mut all =
            self.cluster().map(|cluster| cluster.former_backups.clone()).unwrap_or_default();
        for node in nodes {
            for (name, times) in &node.description.health.backups {
                // Later backups are of a copy that no task uses.
                let left = self.binding(name).filter(|binding| binding.node != node.id);
                let is_live =
                    |time: &&Time| left.is_none_or(|binding| **time <= binding.meta.updated);
                all.entry(name.clone()).or_default().extend(times.iter().filter(is_live));
            }
        }
        all
    }
}
