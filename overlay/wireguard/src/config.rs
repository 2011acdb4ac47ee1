//! Configuration of the engine.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use serde::{Deserialize, Serialize};

use crate::{Key, paths::Paths};

pub type Mac = [u8; 6];

/// Complete configuration of the engine; it replaces the previous one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// Keys of this node; two during a rotation. Packets are sent with the first.
    pub identities: Vec<Identity>,
    /// Nodes that share an encrypted network with this one, by their number in the cluster.
    pub nodes: BTreeMap<u64, Node>,
    /// Encrypted networks present on this node, by their VXLAN network identifier (24 bits).
    pub networks: BTreeMap<u32, Network>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paths: Option<Paths>,
}

impl Config {
    /// Returns the configuration with each private key replaced by its public half. The engine
    /// reports it in this form.
    pub fn without_private_keys(&self) -> Self {
        let mut config = self.clone();
        for identity in &mut config.identities {
            identity.private_key = identity.private_key.public();
        }
        for key in config.paths.iter_mut().flat_map(|paths| &mut paths.keys) {
            *key = key.public();
        }
        config
    }
}

/// One key of this node, with its address and ports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The private key, which never leaves the node.
    pub private_key: Key,
    /// Address inside the tunnel, the source of this identity's VXLAN packets.
    pub address: Ipv4Addr,
    /// UDP ports, one for each lane in order, on all local addresses. All identities have the same
    /// number of lanes, and no port is used twice.
    pub ports: Vec<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Destination of packets to the node, until an authentic packet arrives from elsewhere.
    pub endpoint: IpAddr,
    /// Keys of the node; two during a rotation. Packets are sent to the first, and accepted from
    /// all.
    pub identities: Vec<PeerIdentity>,
    /// Seconds between packets that keep a NAT mapping alive.
    pub keepalive: Option<u16>,
}

/// One key of another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerIdentity {
    pub public_key: Key,
    /// Address inside the tunnel: the only allowed source of its VXLAN packets.
    pub address: Ipv4Addr,
    /// UDP ports, one for each lane. A node that uses the kernel's WireGuard has one.
    pub ports: Vec<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// Name of the TAP device that is this network's port on its bridge: created by the daemon,
    /// persistent, with multiple queues (`IFF_TAP | IFF_NO_PI | IFF_VNET_HDR | IFF_MULTI_QUEUE`).
    /// While it is missing, the engine tries to open it four times a second.
    pub device: String,
    /// Interfaces on other nodes.
    pub members: BTreeMap<Mac, Member>,
}

/// One interface of the network on another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Number of its node; frames from this MAC are accepted from no other.
    pub node: u64,
    /// The only addresses that its IP packets and neighbour advertisements may use.
    pub addresses: Vec<IpAddr>,
}

impl Member {
    /// Entry of `addresses` for a router, which forwards packets from any address.
    pub const ANY_SOURCE: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
}
