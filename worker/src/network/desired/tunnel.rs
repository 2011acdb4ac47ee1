//! Encrypted networks, and the tunnel that they share.

use weft_model::{
    NetworkId, NodeKey,
    assignments::{EndpointItem, NodeItem, PeerItem},
    tunnel::{tunnel_address, tunnel_ports},
};
use weft_overlay::{
    Mac, Overlay, Tunnel,
    wireguard::{Identity, Key, Member, Node, PeerIdentity},
};

use super::AssignmentIndex;
use crate::network::tunnel::{LocalTunnel, Standing};

/// Keepalive interval of a node behind NAT, in seconds. NAT devices keep a mapping for at least 30
/// s (`nf_conntrack_udp_timeout`; RFC 4787, REQ-5, requires more).
const KEEPALIVE: u16 = 25;

impl AssignmentIndex<'_> {
    /// Returns the encrypted tunnel to the other nodes, with those requested keys that this node
    /// has. Returns `None` without encrypted networks or without a key; nothing is then sent.
    pub fn tunnel(&self, end: &LocalTunnel) -> Option<Tunnel> {
        let (cluster, node) = (self.cluster?, self.node?);
        let identity = |generation: &u64| {
            Some(Identity {
                private_key: *end.keys.get(generation)?,
                address: tunnel_address(node.number, *generation)?,
                ports: tunnel_ports(cluster.wireguard_port, end.choice.lanes, *generation),
            })
        };
        let asked = node.tunnel.as_ref()?.generations.iter();
        let identities: Vec<_> = asked.filter_map(identity).collect();
        // A node behind NAT sends keepalives to all peers, which keeps its mapping open for them.
        // Other nodes need none.
        let keepalive = end.translated.then_some(KEEPALIVE);
        let peer =
            |peer: &PeerItem| (peer.number, Node { keepalive, ..at(cluster.wireguard_port, peer) });
        let needed = self.networks.values().any(|network| network.encrypted);
        (needed && end.standing == Standing::Own && !identities.is_empty()).then(|| Tunnel {
            engine: end.choice.engine,
            identities,
            nodes: self.peers.values().copied().map(peer).collect(),
        })
    }

    /// Returns the members of an encrypted network on other nodes. Members on nodes whose key is
    /// not known yet are left out: nothing is sent to them or accepted from them.
    pub(super) fn encrypted(&self, node: &NodeItem, id: NetworkId) -> Overlay {
        let any = self.networks.get(&id).filter(|it| it.routers).map(|_| Member::ANY_SOURCE);
        let row = |member: &EndpointItem| {
            let peer = self.peers.get(&member.node)?;
            let row = Member {
                node: peer.number,
                addresses: member.addresses.iter().copied().chain(any).collect(),
            };
            Some((Mac(member.mac), row))
        };
        Overlay::Encrypted(self.remote_members(node, id).filter_map(row).collect())
    }
}

/// Converts a peer, whose first lane uses the given port.
fn at(first_port: u16, peer: &PeerItem) -> Node {
    let identity = |key: &NodeKey| {
        Some(PeerIdentity {
            public_key: Key(key.public.0),
            address: tunnel_address(peer.number, key.generation)?,
            ports: tunnel_ports(first_port, peer.lanes, key.generation),
        })
    };
    Node {
        endpoint: peer.endpoint,
        identities: peer.keys.iter().filter_map(identity).collect(),
        keepalive: None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use weft_model::{
        Assignments, AttachmentId, ClusterId, NodeId, PublicKey,
        assignments::{ClusterItem, Item, Key as On, TunnelItem},
        spec::Role,
    };
    use weft_overlay::{Kind, NetworkKey};

    use super::*;
    use crate::network::desired::services::tests::{NETWORK, VNI, endpoint, network};
    use crate::network::tunnel::Choice;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    fn cluster() -> Item {
        Item::Cluster(ClusterItem {
            host_addresses: Default::default(),
            interfaces: Default::default(),
            id: ClusterId::from_bytes([9; 32]),
            data_path_port: 4789,
            wireguard_port: 51_820,
            members: Default::default(),
            addresses: [].into(),
            managers: [].into(),
            manager_ids: [].into(),
            no_vxlan: [].into(),
            labels: Default::default(),
            revoked_clients: [].into(),
            roots: None,
        })
    }

    fn own(generations: &[u64]) -> Item {
        Item::Node(NodeItem {
            id: node(1),
            role: Role::Worker,
            data_path: "10.99.0.1".parse().unwrap(),
            number: 1,
            tunnel: Some(TunnelItem { generations: generations.to_vec() }),
            copies: [].into(),
            databases: [].into(),
            relaying: None,
            volumes: Default::default(),
            sites: Default::default(),
        })
    }

    fn member(number: u8) -> (On, Item) {
        let item = EndpointItem {
            node: node(number),
            vtep: [10, 99, 0, number].into(),
            ..endpoint(number)
        };
        (On::Endpoint(AttachmentId::from_bytes([number; 32])), Item::Endpoint(item.into()))
    }

    /// Returns members on nodes 1 to 3, of which only node 2 has reported its keys.
    fn assignments(encrypted: bool, generations: &[u64]) -> Assignments {
        let key = |generation| NodeKey { generation, public: PublicKey([generation as u8; 32]) };
        let peer = PeerItem {
            number: 2,
            hostname: "n2".into(),
            endpoint: [10, 99, 0, 2].into(),
            lanes: 2,
            keys: vec![key(4), key(3)],
        };
        let mut items: weft_model::assignments::Items = (1..=3).map(member).collect();
        items.insert(On::Cluster, cluster());
        items.insert(On::Node, own(generations));
        items.insert(On::Network(NETWORK), network("shop", encrypted));
        items.insert(On::Peer(node(2)), Item::Peer(peer));
        Assignments { revision: 1, items }
    }

    fn end(generations: &[u64]) -> LocalTunnel {
        let keys = generations.iter().map(|generation| (*generation, Key([*generation as u8; 32])));
        let choice = Choice { lanes: 3, ..Choice::in_memory() };
        LocalTunnel { choice, keys: keys.collect(), translated: false, standing: Standing::Own }
    }

    #[test]
    fn keys_are_in_requested_order_with_addresses_and_ports() {
        let assignments = assignments(true, &[6, 5]);
        let tunnel = AssignmentIndex::new(&assignments).tunnel(&end(&[4, 5, 6])).unwrap();
        assert_eq!(tunnel.engine, weft_model::WireguardBackend::Userspace);
        let own: Vec<_> = tunnel
            .identities
            .iter()
            .map(|identity| (identity.private_key, identity.address.to_string(), &*identity.ports))
            .collect();
        let six = (Key([6; 32]), "100.64.0.2".to_owned(), &[51_820, 51_822, 51_824][..]);
        let five = (Key([5; 32]), "100.64.0.3".to_owned(), &[51_821, 51_823, 51_825][..]);
        assert_eq!(own, [six, five]);
        let [(2, peer)] = &tunnel.nodes.into_iter().collect::<Vec<_>>()[..] else {
            panic!("node 2 only");
        };
        assert_eq!(peer.endpoint.to_string(), "10.99.0.2");
        let theirs: Vec<_> = peer.identities.iter().map(|key| key.address.to_string()).collect();
        assert_eq!(theirs, ["100.64.0.4", "100.64.0.5"]);
        assert_eq!(peer.identities[0].ports, [51_820, 51_822]);
        assert_eq!(peer.identities[0].public_key, Key([4; 32]));
    }

    #[test]
    fn only_a_node_behind_nat_sends_keepalives() {
        let assignments = assignments(true, &[1]);
        let indexed = AssignmentIndex::new(&assignments);
        let keepalive = |end: LocalTunnel| indexed.tunnel(&end).unwrap().nodes[&2].keepalive;
        assert_eq!(keepalive(end(&[1])), None);
        assert_eq!(keepalive(LocalTunnel { translated: true, ..end(&[1]) }), Some(25));
    }

    #[test]
    fn missing_keys_are_skipped_and_no_key_means_no_tunnel() {
        let assignments = assignments(true, &[6, 5]);
        let indexed = AssignmentIndex::new(&assignments);
        assert_eq!(indexed.tunnel(&end(&[5])).unwrap().identities.len(), 1);
        assert_eq!(indexed.tunnel(&end(&[4])), None);
        let asked_for_none = self::assignments(true, &[]);
        assert_eq!(AssignmentIndex::new(&asked_for_none).tunnel(&end(&[5])), None);
    }

    #[test]
    fn only_members_on_nodes_with_a_key_are_included() {
        let assignments = assignments(true, &[1]);
        let networks = AssignmentIndex::new(&assignments).dataplane().networks;
        let Kind::Overlay(Overlay::Encrypted(members)) = &networks[&NetworkKey::Vni(VNI)].kind
        else {
            panic!("encrypted: {networks:?}");
        };
        let two = Member { node: 2, addresses: vec![[10, 0, 0, 2].into()] };
        assert_eq!(*members, BTreeMap::from([(Mac([2; 6]), two)]));
    }

    #[test]
    fn plain_network_has_no_tunnel() {
        let assignments = assignments(false, &[1]);
        assert_eq!(AssignmentIndex::new(&assignments).tunnel(&end(&[1])), None);
        let networks = AssignmentIndex::new(&assignments).dataplane().networks;
        let Kind::Overlay(Overlay::Plain(plain)) = &networks[&NetworkKey::Vni(VNI)].kind else {
            panic!("plain: {networks:?}");
        };
        assert_eq!(plain.remotes.len(), 2);
    }
}
