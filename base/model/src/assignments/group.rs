//! Parts of the assignments that are the same for many nodes, so that a manager can compute and
//! store them once.

use std::collections::BTreeSet;

use super::{Assignments, Item, Key, ServiceLabels, service_item};
use crate::{
    id::{NetworkId, NodeId},
    state::State,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    /// The settings for all nodes.
    Cluster,
    /// The endpoints of a network.
    Members(NetworkId),
    /// The services that are on this network and no other.
    Services(NetworkId),
}

impl State {
    /// Returns everything that `node` needs to know; empty if it is not a member.
    pub fn assignments(&self, node: NodeId) -> Assignments {
        let mut all = self.own_assignments(node, None);
        all.items.extend(self.groups(node).into_iter().flat_map(|group| self.group_items(group)));
        all
    }

    /// Returns the groups whose items `node` gets.
    pub fn groups(&self, node: NodeId) -> BTreeSet<Group> {
        if self.node(node).is_none() {
            return BTreeSet::new();
        }
        let mut networks: BTreeSet<_> = self.attachments_on(node).map(|it| it.network).collect();
        // Their endpoints differ from node to node.
        for network in self.active_ingress_networks().chain(self.default_network()) {
            networks.remove(&network.id);
        }
        let groups = networks.into_iter().flat_map(|it| [Group::Members(it), Group::Services(it)]);
        groups.chain([Group::Cluster]).collect()
    }

    pub fn member_item(&self, it: &crate::Attachment) -> Option<(Key, Item)> {
        match self.endpoint_item(it) {
            Some(item) => Some((Key::Endpoint(it.id), Item::Endpoint(item.into()))),
            None => Some((Key::Unplaced(it.id), Item::Unplaced(self.unplaced_item(it)?))),
        }
    }

    pub fn group_items(&self, group: Group) -> Vec<(Key, Item)> {
        match group {
            Group::Cluster => self.cluster_item(&ServiceLabels::of(self)).into_iter().collect(),
            Group::Members(network) => {
                self.attachments_to(network).filter_map(|it| self.member_item(it)).collect()
            }
            Group::Services(network) => {
                self.services_only_on(network).map(|it| service_item(it, |_| true)).collect()
            }
        }
    }
}
