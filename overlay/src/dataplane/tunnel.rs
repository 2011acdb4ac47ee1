//! The encrypted link between the nodes, shared by all encrypted networks.

use std::collections::BTreeMap;

use weft_wireguard::{Identity, Node};

/// Encrypted link to the nodes that share an encrypted network with this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tunnel {
    pub engine: Engine,
    /// Keys of this node; two during a rotation. Packets are sent with the first.
    pub identities: Vec<Identity>,
    /// Nodes, by their number in the cluster.
    pub nodes: BTreeMap<u64, Node>,
}

/// WireGuard implementation of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    /// The kernel's WireGuard. It has a single lane: the first port of each identity is used.
    Kernel,
    /// The userspace engine, which runs as a separate process.
    Userspace,
}
