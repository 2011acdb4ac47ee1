//! Tasks on nodes that have stopped sending heartbeats.

use std::{borrow::Cow, collections::BTreeSet, net::IpAddr};

use weft_model::{
    Assignments, NodeId,
    assignments::{Item, Visibility},
};
use weft_overlay::{Mac, SilentTask};

use super::{AssignmentIndex, network_key};

impl AssignmentIndex<'_> {
    pub(super) fn silent(&self, here: NodeId) -> BTreeSet<SilentTask> {
        let tasks = self.endpoints.values().filter(|task| task.silent && task.node != here);
        let tasks = tasks.filter_map(|task| {
            Some(SilentTask {
                network: network_key(task.network, self.networks.get(&task.network)?),
                node: task.vtep,
                mac: Mac(task.mac),
                addresses: task.addresses.clone(),
            })
        });
        tasks.collect()
    }
}

/// Hides the tasks of silent nodes that this node cannot reach either, which ends their connections.
pub fn without_unreachable<'a>(
    assignments: &'a Assignments,
    unreachable: &BTreeSet<IpAddr>,
) -> Cow<'a, Assignments> {
    let mut assignments = Cow::Borrowed(assignments);
    if !unreachable.is_empty() {
        for item in assignments.to_mut().items.others_mut() {
            if let Item::Endpoint(task) = item
                && task.silent
                && unreachable.contains(&task.vtep)
            {
                let task = std::sync::Arc::make_mut(task);
                task.visible = Visibility::Hidden;
                task.primary = task.primary.and(Some(false));
            }
        }
    }
    assignments
}
