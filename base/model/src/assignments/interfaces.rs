//! The addresses that egress rules take for those of nodes.
//!
//! On the two sides of a NAT, one private address can belong to two machines. So such an address
//! counts as a node's only if the receiving node is on the same side, or has reached the node there.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use serde::{Deserialize, Serialize};

use super::{Assignments, ClusterItem};
use crate::{id::NodeId, object::NodeDescription, schema::is_default, state::State};

/// The private addresses of a node, in a cluster in which some node is behind NAT.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfacesItem {
    pub behind_nat: bool,
    /// The cluster port on the node's own interfaces.
    pub port: u16,
    pub addresses: BTreeSet<IpAddr>,
    /// The addresses at which the node has answered the receiving one. Only that node sets them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub answered: BTreeSet<IpAddr>,
}

fn is_behind_nat(node: &NodeDescription) -> bool {
    node.closed || node.private.is_some()
}

fn is_private(address: &IpAddr) -> bool {
    weft_ipam::route::is_private((*address).into())
}

impl State {
    /// Returns [`ClusterItem::host_addresses`] and [`ClusterItem::interfaces`].
    pub(super) fn interface_items(&self) -> (BTreeSet<IpAddr>, BTreeMap<NodeId, InterfacesItem>) {
        let has_nat = self.nodes().any(|node| is_behind_nat(&node.description));
        let mut everywhere = BTreeSet::new();
        let mut items = BTreeMap::new();
        for node in self.nodes() {
            let host = &node.description;
            let (addresses, unique): (BTreeSet<_>, BTreeSet<_>) =
                host.other_addresses().partition(|address| {
                    let is_announced = [host.address.ip(), host.data_path].contains(address);
                    has_nat && is_private(address) && !is_announced
                });
            everywhere.extend(unique);
            let behind_nat = is_behind_nat(host);
            if behind_nat || !addresses.is_empty() {
                let port = host.private.map_or(host.address, |own| own.address).port();
                let answered = BTreeSet::new();
                items.insert(node.id, InterfacesItem { behind_nat, port, addresses, answered });
            }
        }
        (everywhere, items)
    }
}

impl ClusterItem {
    /// Returns the addresses of all nodes besides [`Self::members`], as the node `own` reaches them.
    pub fn hosts(&self, own: NodeId) -> BTreeSet<IpAddr> {
        let private = self.interfaces.iter().flat_map(|(id, item)| {
            if self.is_on_same_side(own, *id) { &item.addresses } else { &item.answered }
        });
        self.host_addresses.iter().chain(private).copied().collect()
    }

    /// Returns the cluster ports at which an answer of a node would add an address to [`Self::hosts`].
    pub fn unproven(&self, own: NodeId) -> BTreeSet<(NodeId, SocketAddr)> {
        let mut unproven = BTreeSet::new();
        for (id, item) in self.interfaces.iter().filter(|(id, _)| !self.is_on_same_side(own, **id))
        {
            // The search for the path to the node tries this one.
            let path = self.addresses.get(id).and_then(|item| item.private).map(|own| own.address);
            let ports = item.addresses.difference(&item.answered);
            let ports = ports.map(|address| SocketAddr::new(*address, item.port));
            unproven.extend(ports.filter(|port| Some(*port) != path).map(|port| (*id, port)));
        }
        unproven
    }

    fn is_on_same_side(&self, own: NodeId, other: NodeId) -> bool {
        let is_behind_nat = |id| self.interfaces.get(&id).is_some_and(|item| item.behind_nat);
        let is_near = self.addresses.get(&other).is_some_and(|item| item.near);
        own == other || is_near || !(is_behind_nat(own) || is_behind_nat(other))
    }
}

impl Assignments {
    /// Records that a node has answered at one of its private addresses.
    pub fn prove_address(&mut self, node: NodeId, address: IpAddr) {
        let item = self.items.cluster_mut().and_then(|cluster| cluster.interfaces.get_mut(&node));
        if let Some(item) = item.filter(|item| item.addresses.contains(&address)) {
            item.answered.insert(address);
        }
    }

    /// Keeps the proofs of `before` for the addresses that their nodes still have.
    pub(super) fn keep_proofs(&mut self, before: &Self) {
        for (node, item) in before.cluster().iter().flat_map(|cluster| &cluster.interfaces) {
            for address in &item.answered {
                self.prove_address(*node, *address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ClusterId,
        assignments::{Item, Key},
    };

    const OWN: NodeId = NodeId::from_bytes([1; 32]);
    const OTHER: NodeId = NodeId::from_bytes([2; 32]);

    fn address(last: u8) -> IpAddr {
        [192, 168, 1, last].into()
    }

    /// Returns assignments in which the other node has the address that ends with `last`.
    fn assignments(behind_nat: &[NodeId], last: u8) -> Assignments {
        let item = |node: NodeId| InterfacesItem {
            behind_nat: behind_nat.contains(&node),
            port: 2377,
            addresses: (node == OTHER).then(|| address(last)).into_iter().collect(),
            answered: BTreeSet::new(),
        };
        let cluster = ClusterItem {
            id: ClusterId::from_bytes([9; 32]),
            data_path_port: 4789,
            wireguard_port: 51_820,
            members: Default::default(),
            host_addresses: Default::default(),
            interfaces: [OWN, OTHER].map(|node| (node, item(node))).into(),
            addresses: [].into(),
            no_vxlan: [].into(),
            managers: [].into(),
            manager_ids: [].into(),
            labels: Default::default(),
            revoked_clients: [].into(),
            roots: None,
        };
        let mut assignments = Assignments::default();
        assignments.items.insert(Key::Cluster, Item::Cluster(cluster));
        assignments
    }

    fn hosts(assignments: &Assignments) -> Vec<IpAddr> {
        assignments.cluster().unwrap().hosts(OWN).into_iter().collect()
    }

    #[test]
    fn an_address_needs_a_proof_if_either_node_is_behind_nat() {
        assert_eq!(hosts(&assignments(&[], 5)), [address(5)]);
        for behind_nat in [&[OWN][..], &[OTHER], &[OWN, OTHER]] {
            let mut assigned = assignments(behind_nat, 5);
            assert!(hosts(&assigned).is_empty());
            let port = SocketAddr::new(address(5), 2377);
            assert_eq!(assigned.cluster().unwrap().unproven(OWN), [(OTHER, port)].into());
            assigned.prove_address(OTHER, address(5));
            assert_eq!(hosts(&assigned), [address(5)]);
            assert!(assigned.cluster().unwrap().unproven(OWN).is_empty());
        }
    }

    #[test]
    fn a_proof_lasts_while_the_node_has_the_address() {
        let mut before = assignments(&[OTHER], 5);
        before.prove_address(OTHER, address(5));
        for (last, expected) in [(5, vec![address(5)]), (6, Vec::new())] {
            let mut next = assignments(&[OTHER], last);
            next.keep_paths(&before);
            assert_eq!(hosts(&next), expected);
        }
    }
}
