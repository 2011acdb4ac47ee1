//! Paths between nodes behind address translation.
//!
//! The leader names each node by the address that it announces. A worker replaces that with the
//! private address of each node that it has reached there, before it uses the assignments.

use std::{collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::{Assignments, ClusterItem, Item, Key};
use crate::{id::NodeId, object::NodeAddresses, schema::is_default, state::State};

/// The addresses of a node, in a cluster in which some node has a public address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressItem {
    pub announced: NodeAddresses,
    #[serde(default, skip_serializing_if = "is_default")]
    pub private: Option<NodeAddresses>,
    /// Address of the other IP version.
    #[serde(default, skip_serializing_if = "is_default")]
    pub second: Option<std::net::SocketAddr>,
    /// Whether the receiving node uses the private addresses. Only that node sets it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub near: bool,
}

impl AddressItem {
    /// Returns the address with which the receiving node exchanges overlay packets.
    pub fn path(&self) -> IpAddr {
        self.private.filter(|_| self.near).unwrap_or(self.announced).data_path
    }
}

impl State {
    /// Returns the addresses of all nodes, or of none if all have one IP version and none a public address.
    pub(super) fn address_items(&self) -> BTreeMap<NodeId, AddressItem> {
        let mut all = self.nodes().map(|node| &node.description).peekable();
        let is_ipv4 = all.peek().is_some_and(|first| first.address.is_ipv4());
        if all.all(|it| it.private.is_none() && it.address.is_ipv4() == is_ipv4) {
            return BTreeMap::new();
        }
        let items = self.nodes().map(|node| {
            let (announced, private) = (node.description.announced(), node.description.private);
            (
                node.id,
                AddressItem { announced, private, second: node.description.second(), near: false },
            )
        });
        items.collect()
    }
}

impl Assignments {
    /// Returns [`ClusterItem::addresses`].
    pub fn addresses(&self) -> &BTreeMap<NodeId, AddressItem> {
        static NONE: BTreeMap<NodeId, AddressItem> = BTreeMap::new();
        self.cluster().map_or(&NONE, |cluster| &cluster.addresses)
    }

    /// Returns the address with which this node exchanges overlay packets with the node that
    /// announces `data_path`.
    pub fn path_to(&self, data_path: IpAddr) -> IpAddr {
        let item = self.addresses().values().find(|item| item.announced.data_path == data_path);
        item.map_or(data_path, AddressItem::path)
    }

    /// The inverse of [`Self::path_to`].
    pub fn announced_for(&self, path: IpAddr) -> IpAddr {
        let item = self.addresses().values().find(|item| item.near && item.path() == path);
        item.map_or(path, |item| item.announced.data_path)
    }

    /// Uses the private addresses that were in use in `before`, also those of nodes that have got a
    /// public address since. Keeps the addresses at which nodes have answered, too.
    pub fn keep_paths(&mut self, before: &Self) {
        self.keep_proofs(before);
        let former = before.addresses();
        let members = before.cluster().filter(|_| former.is_empty()).map(|it| &it.members);
        self.choose_paths(|id, item| {
            item.private.is_some_and(|private| match former.get(&id) {
                Some(former) => former.path() == private.data_path,
                None => members.is_some_and(|members| members.contains(&private.data_path)),
            })
        });
    }

    /// Uses the private addresses of this node and of those that are `near`, and the announced ones
    /// of all others.
    pub fn choose_paths(&mut self, near: impl Fn(NodeId, &AddressItem) -> bool) {
        let Some(Item::Node(own)) = self.items.get(&Key::Node) else { return };
        let own = own.id;
        let Some(cluster) = self.items.cluster_mut().filter(|it| !it.addresses.is_empty()) else {
            return;
        };
        for (id, item) in &mut cluster.addresses {
            item.near = item.private.is_some() && (*id == own || near(*id, item));
        }
        let paths: BTreeMap<NodeId, IpAddr> =
            cluster.addresses.iter().map(|(id, item)| (*id, item.path())).collect();
        cluster.members = std::sync::Arc::new(paths.values().copied().collect());
        let set = |address: &mut IpAddr, node: &NodeId| {
            *address = paths.get(node).copied().unwrap_or(*address);
        };
        for entry in self.items.others_with_keys_mut() {
            match entry {
                (_, Item::Node(node)) => set(&mut node.data_path, &own),
                (_, Item::Endpoint(member)) => {
                    if let Some(path) = paths.get(&member.node).filter(|it| **it != member.vtep) {
                        std::sync::Arc::make_mut(member).vtep = *path;
                    }
                }
                (Key::Peer(node), Item::Peer(peer)) => set(&mut peer.endpoint, node),
                (_, Item::Network(network)) => {
                    for (node, gateway) in network.ingress.iter_mut().flatten() {
                        set(&mut gateway.vtep, node);
                    }
                }
                _ => {}
            }
        }
    }

    pub fn cluster(&self) -> Option<&ClusterItem> {
        match self.items.get(&Key::Cluster)? {
            Item::Cluster(cluster) => Some(cluster),
            _ => None,
        }
    }
}
