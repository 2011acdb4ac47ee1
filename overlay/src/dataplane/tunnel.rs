//! The encrypted link between the nodes, shared by all encrypted networks.

use std::collections::BTreeMap;

use weft_model::WireguardBackend;
use weft_wireguard::{Identity, Node};

/// Encrypted link to the nodes that share an encrypted network with this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tunnel {
    /// The kernel has a single lane, for which it uses the first port of each identity.
    pub engine: WireguardBackend,
    /// Keys of this node; two during a rotation. Packets are sent with the first.
    pub identities: Vec<Identity>,
    /// Nodes, by their number in the cluster.
    pub nodes: BTreeMap<u64, Node>,
}
