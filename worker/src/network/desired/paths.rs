//! The paths to closed nodes, and this node's work as a relay.

use weft_model::{
    NodeId, WireguardBackend,
    assignments::{ReachItem, RelayingItem},
    tunnel::relay_port,
};
use weft_overlay::wireguard::{
    Key,
    paths::{PathPeer, Paths, Usage},
};

use super::AssignmentIndex;
use crate::network::tunnel::LocalTunnel;

/// Most packets a second that a relay passes on for one node: 4.5 Gbit/s in packets of full size.
const RELAY_RATE: u32 = 400_000;

impl<'a> AssignmentIndex<'a> {
    pub fn relaying(&self) -> Option<&'a RelayingItem> {
        self.node?.relaying.as_deref()
    }

    /// Returns `None` if this node neither relays nor has a link with a closed end.
    pub fn paths(&self, end: &LocalTunnel) -> Option<Paths> {
        let (cluster, node, relaying) = (self.cluster?, self.node?, self.relaying()?);
        let generations = node.tunnel.as_ref()?.generations.iter();
        let usage = |id, other| self.usage(id, other, end.choice.engine);
        let has_links = relaying.nodes.iter().any(|(id, other)| usage(id, other) != Usage::Never);
        let peer = |(id, other): (&'a NodeId, &'a ReachItem)| {
            let open = other.addresses.iter().filter(|_| !other.is_closed).map(|it| it.data_path);
            let peer = PathPeer {
                keys: other.keys.iter().map(|key| Key(key.0)).collect(),
                // Another private network may have this node's address.
                addresses: open.filter(|address| *address != node.data_path).collect(),
                is_relay: other.is_relay && has_links,
                usage: usage(id, other),
            };
            (other.number, peer)
        };
        Some(Paths {
            number: node.number,
            port: relay_port(cluster.wireguard_port),
            keys: generations.filter_map(|generation| end.keys.get(generation)).copied().collect(),
            wireguard_port: cluster.wireguard_port,
            lanes: end.choice.lanes,
            addresses: vec![node.data_path],
            relay_rate: relaying.own.is_relay.then_some(RELAY_RATE),
            peers: relaying.nodes.iter().map(peer).collect(),
        })
    }

    fn usage(&self, id: &NodeId, other: &ReachItem, engine: WireguardBackend) -> Usage {
        let is_closed = other.is_closed || self.relaying().is_some_and(|it| it.own.is_closed);
        let Some(peer) = self.peers.get(id).filter(|_| is_closed) else { return Usage::Never };
        // The kernel cannot probe a path, and follows any packet that tries one.
        let probes = [engine, other.engine] == [WireguardBackend::Userspace; 2];
        let is_elsewhere = self.node.is_some_and(|node| node.data_path != peer.endpoint);
        if probes && is_elsewhere { Usage::Fallback } else { Usage::Always }
    }
}
