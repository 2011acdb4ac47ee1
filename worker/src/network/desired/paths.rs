//! The paths to closed nodes, the detours to open ones, and this node's work as a relay.

use std::collections::BTreeMap;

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
use crate::network::{
    reach::DetourPeer,
    tunnel::{LocalTunnel, Standing},
};

/// Most packets a second that a relay passes on for one node: 4.5 Gbit/s in packets of full size.
const RELAY_RATE: u32 = 400_000;

impl<'a> AssignmentIndex<'a> {
    pub fn relaying(&self) -> Option<&'a RelayingItem> {
        self.node?.relaying.as_deref()
    }

    /// Returns `None` if this node neither relays nor may need a relay.
    pub fn paths(&self, end: &LocalTunnel) -> Option<Paths> {
        let (cluster, node, relaying) = (self.cluster?, self.node?, self.relaying()?);
        let generations =
            node.tunnel.as_ref().filter(|_| end.standing == Standing::Own)?.generations.iter();
        let usage = |id, other| self.usage(id, other, end.choice.engine);
        let has_links = relaying.nodes.iter().any(|(id, other)| usage(id, other).is_active());
        let peer = |(id, other): (&'a NodeId, &'a ReachItem)| {
            let second = other.second.filter(|it| it.is_ipv4() == node.data_path.is_ipv4());
            let open = other
                .addresses
                .iter()
                .map(|it| it.data_path)
                .chain(second)
                .filter(|_| !other.is_closed);
            let peer = PathPeer {
                keys: other.keys.iter().map(|key| Key(key.0)).collect(),
                // Another private network may have this node's address.
                addresses: open.filter(|address| *address != node.data_path).collect(),
                is_relay: other.is_relay && has_links,
                usage: usage(id, other),
                is_lossy: self.steering.lossy.contains(id) && !self.has_node_fault,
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

    /// Returns the peers whose links may take a detour.
    pub(crate) fn detour_peers(&self) -> BTreeMap<NodeId, DetourPeer> {
        let Some(relaying) = self.relaying().filter(|_| !self.has_node_fault) else {
            return BTreeMap::new();
        };
        let peers = relaying.nodes.iter().filter(|(id, _)| self.peers.contains_key(id));
        peers
            .map(|(id, other)| {
                (
                    *id,
                    DetourPeer {
                        number: other.number,
                        is_open: !other.is_closed && !relaying.own.is_closed,
                    },
                )
            })
            .collect()
    }

    fn usage(&self, id: &NodeId, other: &ReachItem, engine: WireguardBackend) -> Usage {
        let is_closed = other.is_closed || self.relaying().is_some_and(|it| it.own.is_closed);
        let Some(peer) = self.peers.get(id) else { return Usage::Never };
        if !is_closed {
            return self.steering.detours.get(id).copied().unwrap_or(Usage::Standby);
        }
        // The kernel cannot probe a path, and follows any packet that tries one.
        let probes = [engine, other.engine] == [WireguardBackend::Userspace; 2];
        let is_elsewhere = self.node.is_some_and(|node| {
            node.data_path != peer.endpoint && node.data_path.is_ipv4() == peer.endpoint.is_ipv4()
        });
        let has_loss = self.steering.detours.get(id) == Some(&Usage::Always);
        if probes && is_elsewhere && !has_loss { Usage::Fallback } else { Usage::Always }
    }
}
