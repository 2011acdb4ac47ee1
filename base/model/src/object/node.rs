//! Nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{Meta, NodeHealth, NodePlugin, NodeVolumes};
use crate::{id::NodeId, schema::is_default, spec::NodeSpec, time::Time, tunnel::Tunnel};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// Joined, but not yet connected.
    Unknown,
    Ready,
    /// Unreachable for a few seconds: its tasks are hidden from DNS and VIPs, if their services
    /// have others. Also the state of a node that [is stopped](Node::is_stopped).
    Silent,
    /// Unreachable for longer: its tasks are replaced.
    Down,
}

impl NodeState {
    pub fn word(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Ready => "ready",
            Self::Silent => "silent",
            Self::Down => "down",
        }
    }
}

/// Returns the interval at which a node is tested for being [closed](NodeDescription::closed). It
/// grows with the cluster, so that a manager tests about ten nodes per second at most.
pub fn closed_recheck(nodes: usize) -> Duration {
    Duration::from_millis(100) * u32::try_from(nodes.max(100)).unwrap_or(u32::MAX)
}

/// The addresses of a node on one side of an address translation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAddresses {
    /// Address for control connections.
    pub address: SocketAddr,
    /// Address for overlay packets.
    pub data_path: IpAddr,
}

/// Description of a node, reported by the node itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDescription {
    /// Host name; need not be unique.
    pub hostname: String,
    /// Address for control connections.
    pub address: SocketAddr,
    /// VTEP: source and destination address of VXLAN packets.
    pub data_path: IpAddr,
    /// Addresses on the host's interfaces, if those above are public ones that lead to them. Unlike
    /// those, they need not be unique.
    #[serde(default, skip_serializing_if = "is_default")]
    pub private: Option<NodeAddresses>,
    /// "linux"
    pub os: String,
    /// "x86_64"
    pub architecture: String,
    pub engine_version: String,
    /// Billionths of a CPU.
    pub nano_cpus: u64,
    /// Bytes.
    pub memory: u64,
    /// Prefixes of the node's routes and resolvers, which automatically chosen subnets must not
    /// overlap.
    pub used_prefixes: BTreeSet<IpNet>,
    /// Routes of the node for a whole private range, which do not show what is in use.
    #[serde(default, skip_serializing_if = "is_default")]
    pub wide_routes: BTreeSet<IpNet>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub volumes: NodeVolumes,
    /// Names of the node's own networks in lower case, at most [`Self::NETWORKS_MAX`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub local_networks: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub plugins: BTreeSet<NodePlugin>,
    /// Expiry of the node's certificate; `None` while the node joins.
    #[serde(default)]
    pub certificate_expires: Option<Time>,
    /// Whether the kernel has no IPv6.
    #[serde(default, skip_serializing_if = "is_default")]
    pub no_ipv6: bool,
    /// Identifier of the machine, which differs on a machine with a copy of its disk; empty if
    /// unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub machine: String,
    /// Labels of the daemon, which constraints name `engine.labels`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
    /// ID of the root that issued the node's certificate, as in [`RootRotation`]; empty while the
    /// node joins.
    #[serde(default, skip_serializing_if = "is_default")]
    pub certificate_root: String,
    /// ID of the root certificate that the node trusts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub trusted_root: String,
    /// Published ports in ingress mode that the node cannot bind, such as `8080/tcp`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unavailable_ports: BTreeSet<String>,
    /// Firewall of the node that refuses incoming connections by default, and whose rules do not
    /// apply to published ports; empty if there is none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub input_firewall: String,
    /// Whether a manager that the node reaches has failed to connect to it, because of NAT or a
    /// firewall. The node then opens the connections for all calls to it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub closed: bool,
    /// Whether the node is closed, and test packets to its VXLAN port are lost, too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub no_vxlan: bool,
    /// Whether the disk with the node's state or volumes is out of space or inodes, or nearly so.
    #[serde(default, skip_serializing_if = "is_default")]
    pub disk_full: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub health: NodeHealth,
    /// Whether a closed node was open before.
    #[serde(default, skip_serializing_if = "is_default")]
    pub was_open: bool,
    /// Address for the nodes that lack the IP version of the others.
    #[serde(default, skip_serializing_if = "is_default")]
    pub second_address: Option<IpAddr>,
    /// Addresses of the host's interfaces, at most [`Self::ADDRESSES_MAX`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub host_addresses: BTreeSet<IpAddr>,
    /// At most [`BrokenPath::MAX`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub broken_paths: Vec<BrokenPath>,
    /// Whether the daemon was stopped on purpose and has left its containers running.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stopped: bool,
}

/// A path to tasks on another node that a node's probes do not pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokenPath {
    pub peer: NodeId,
    pub encrypted: bool,
    /// Whether the packets of the other node arrive, so that this node's are the lost ones.
    pub outward: bool,
    /// Whether the traffic passes by a detour.
    pub detour: bool,
    /// Whether only a part of the packets is lost.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lossy: bool,
}

impl BrokenPath {
    pub const MAX: usize = 32;
}

impl NodeDescription {
    pub const ADDRESSES_MAX: usize = 256;

    /// Returns the addresses at which the host may be reached, besides its VTEP.
    pub(crate) fn other_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let private = self.private.iter().flat_map(|own| [own.address.ip(), own.data_path]);
        let all = self
            .host_addresses
            .iter()
            .copied()
            .chain(private)
            .chain(self.second_address)
            .chain([self.address.ip()]);
        // Nodes replace the VTEP by the private address if that answers.
        all.chain([self.data_path]).filter(|address| {
            *address != self.data_path || self.private.is_some() || self.second_address.is_some()
        })
    }

    pub const NETWORKS_MAX: usize = 256;

    /// Returns the addresses by which all nodes know this one.
    pub fn announced(&self) -> NodeAddresses {
        NodeAddresses { address: self.address, data_path: self.data_path }
    }

    /// Returns the announced and the private addresses.
    pub fn addresses(&self) -> impl Iterator<Item = NodeAddresses> + use<> {
        std::iter::once(self.announced()).chain(self.private)
    }

    /// Returns the cluster port at [`Self::second_address`].
    pub fn second(&self) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.second_address?, self.addresses().last()?.address.port()))
    }

    /// Returns the IP addresses of [`Self::addresses`], some of them repeatedly.
    pub fn ips(&self) -> impl Iterator<Item = IpAddr> + use<> {
        self.addresses().flat_map(|it| [it.address.ip(), it.data_path])
    }
}

/// A node that was removed while its tasks may still have been running. Its addresses stay reserved
/// until it reports that it has cleaned up, or an administrator frees them with force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedNode {
    /// ID that the node had as a member.
    pub id: NodeId,
    pub hostname: String,
    pub address: SocketAddr,
    /// VTEP address.
    pub data_path: IpAddr,
    /// See [`NodeDescription::machine`]; empty if it is unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub machine: String,
    pub since: Time,
}

/// A machine in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Also the name in its certificates.
    pub id: NodeId,
    pub meta: Meta,
    /// Number used in Raft and in derived addresses; never reused.
    pub number: u64,
    /// Set by operators.
    pub spec: NodeSpec,
    /// Reported by the node.
    pub description: NodeDescription,
    pub state: NodeState,
    /// Time of the last change of `state`.
    pub since: Time,
    pub message: String,
    /// Whether the node is down because it has left the cluster and cleaned up.
    #[serde(default)]
    pub left: bool,
    /// Incarnation of the Raft store, for managers; checked by the other managers.
    pub raft_incarnation: Option<String>,
    /// WireGuard keys, once the node has reported them.
    #[serde(default)]
    pub tunnel: Option<Tunnel>,
}

impl Node {
    /// Returns whether the daemon was stopped on purpose while its containers run on. They keep
    /// their traffic, but the node can neither start nor stop a task.
    pub fn is_stopped(&self) -> bool {
        self.state == NodeState::Silent && self.description.stopped
    }

    /// Returns whether DNS and VIPs include the running tasks of the node.
    pub fn serves(&self) -> bool {
        self.in_touch() || self.is_stopped()
    }

    /// Returns whether the daemon sends heartbeats.
    pub fn in_touch(&self) -> bool {
        match self.state {
            NodeState::Ready => true,
            NodeState::Unknown | NodeState::Silent | NodeState::Down => false,
        }
    }
}
