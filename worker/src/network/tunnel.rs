//! This node's end of the encrypted links between nodes. [`choice`] selects the WireGuard
//! implementation, [`process`] runs the one in user space, and [`streams`] connects it to relays
//! over TLS.

pub mod choice;
pub mod process;
pub mod streams;

use std::collections::BTreeMap;

use weft_model::{TunnelReport, tunnel::PublicKey};
use weft_overlay::wireguard::Key;

pub use choice::{Choice, NoWireguard, WireguardConfig};
pub use process::Process;
pub use streams::Streams;

/// This node's end of the tunnel: implementation, keys and NAT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalTunnel {
    /// WireGuard implementation.
    pub choice: Choice,
    /// Private keys by generation.
    pub keys: BTreeMap<u64, Key>,
    /// Whether other nodes see a different address, because of NAT. A NAT device drops the mapping
    /// of a silent node, which then becomes unreachable.
    pub translated: bool,
    pub standing: Standing,
}

/// Whether this host may use its keys. A copy of a node would take the links of its original.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Own,
    /// The keys come from another machine, and the managers have not admitted this one yet.
    Unproved,
    /// Another host is this node.
    Copy,
}

impl LocalTunnel {
    pub fn report(&self) -> TunnelReport {
        let public = |(generation, key): (&u64, &Key)| (*generation, PublicKey(key.public().0));
        TunnelReport {
            engine: self.choice.engine,
            reason: self.choice.reason.clone(),
            lanes: self.choice.lanes,
            keys: self.keys.iter().map(public).collect(),
        }
    }
}
