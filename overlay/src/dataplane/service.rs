//! Published ports, policies and tasks of services.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use super::{NetworkKey, Protocol};
use crate::mac::Mac;

/// Published ports of services, balanced over tasks on all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ingress {
    /// Overlays that carry the connections. Their gateway addresses differ on every node.
    pub networks: BTreeMap<NetworkKey, IngressNetwork>,
    pub ports: BTreeMap<(Protocol, u16), BalancedPort>,
    /// Tasks that get no new connections but keep those that they have.
    pub draining: BTreeSet<IpAddr>,
    /// Unused IPv4 address of one of the networks, at which the host itself reaches all ports. The
    /// proxy for loopback clients connects to it.
    pub proxied: Option<IpAddr>,
    /// Tasks that reach those with the same number on these networks too. Many programs tell their
    /// peers the address that has the default route.
    pub replicas: BTreeMap<crate::Mac, u32>,
    /// IPv4 subnets of the other overlays of the tasks.
    pub task_subnets: BTreeSet<IpNet>,
}

/// An overlay whose members talk to the nodes, and not to each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IngressNetwork {
    /// Addresses of each of the other nodes.
    pub gateways: Vec<Vec<IpAddr>>,
}

/// A published port of a service on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalancedPort {
    /// Host addresses; `0.0.0.0` or `::` for all addresses of the family.
    pub addresses: BTreeSet<IpAddr>,
    /// Whether all connections from one client address go to the same backend.
    pub affinity: bool,
    /// Whether all clients are left to the proxy, which sends a PROXY protocol header.
    pub proxy_protocol: bool,
    /// Tasks, with an entry for each family. Without any, connections are refused.
    pub backends: BTreeSet<SocketAddr>,
}

/// The addresses for which a sandbox holds back the first packet, because they may be VIPs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OnDemand {
    /// First address of each block of 256 addresses that has a VIP.
    pub blocks: BTreeSet<IpAddr>,
    /// Exceptions: addresses that the sandbox has used, and that are not VIPs.
    pub direct: BTreeSet<IpAddr>,
}

/// The interface of a task whose node has stopped sending heartbeats.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SilentTask {
    pub network: NetworkKey,
    pub node: IpAddr,
    pub mac: Mac,
    pub addresses: Vec<IpAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Allowed {
    /// Address of the client.
    pub from: IpAddr,
    /// `None`: all ports and protocols.
    pub port: Option<(Protocol, u16)>,
}
