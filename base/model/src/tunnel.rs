//! Keys and engines of the WireGuard tunnels between nodes.

use std::{collections::BTreeMap, fmt, net::Ipv4Addr};

use serde::{Deserialize, Serialize};

/// Default UDP port of WireGuard.
pub const WIREGUARD_PORT: u16 = 51_820;
/// Maximum number of parallel tunnels of a node. For two generations, they use 32 ports.
pub const LANES_MAX: u16 = 16;
/// Maximum number of keys in a report: two in use, one about to be deleted, and one created too
/// early.
pub const KEYS_MAX: usize = 4;
/// Largest generation. With one rotation a minute, it is reached after 8,000 years.
pub const GENERATION_MAX: u64 = 1 << 32;
/// First address of the range that is only used inside the tunnels (RFC 6598, 100.64.0.0/10).
const TUNNELS: u32 = 0x6440_0000;
/// Number of nodes with addresses: each has two of the 2^22, one per parity of its key's
/// generation.
const NUMBERS: u64 = 1 << 21;

/// WireGuard implementation of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename = "Engine")]
pub enum WireguardBackend {
    /// The kernel's WireGuard.
    Kernel,
    /// A separate process of Weft.
    Userspace,
}

impl WireguardBackend {
    /// Returns "kernel" or "userspace".
    pub fn word(self) -> &'static str {
        match self {
            Self::Kernel => "kernel",
            Self::Userspace => "userspace",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PublicKey(pub [u8; 32]);

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, ..] = self.0;
        write!(f, "PublicKey({a:02x}{b:02x}{c:02x}{d:02x}..)")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeKey {
    /// Incremented with each key, from 1; its parity determines the address and ports.
    pub generation: u64,
    pub public: PublicKey,
}

/// A node's report about its WireGuard engine and keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TunnelReport {
    pub engine: WireguardBackend,
    pub reason: String,
    /// Number of parallel tunnels to each node that has as many; 1 for the kernel.
    pub lanes: u16,
    /// Public keys by generation. The node saves a key to disk before it reports it.
    pub keys: BTreeMap<u64, PublicKey>,
}

/// WireGuard engine and keys of a node, as decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tunnel {
    pub engine: WireguardBackend,
    pub reason: String,
    /// Number of parallel tunnels.
    pub lanes: u16,
    /// Key that the node sends with, and that others send to.
    pub current: NodeKey,
    /// Time from which `current` has been in use.
    pub since: crate::Time,
    pub rotation: Rotation,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rotation {
    #[default]
    Idle,
    /// The node has to create the next key.
    Wanted,
    /// The next key is known, and all nodes accept packets encrypted with it.
    Distributed {
        next: NodeKey,
        /// Revision of the state in which this phase began.
        at: u64,
    },
    /// The next key has become the current one; packets with the former key are still accepted.
    Switched {
        former: NodeKey,
        /// Revision of the state in which this phase began.
        at: u64,
    },
}

impl Tunnel {
    /// Returns the keys known to other nodes, the one to send to first.
    pub fn keys(&self) -> Vec<NodeKey> {
        let second = match self.rotation {
            Rotation::Idle | Rotation::Wanted => None,
            Rotation::Distributed { next, .. } => Some(next),
            Rotation::Switched { former, .. } => Some(former),
        };
        std::iter::once(self.current).chain(second).collect()
    }

    /// Returns the key generations that the node must have, the one to send with first.
    pub fn generations(&self) -> Vec<u64> {
        let second = match self.rotation {
            Rotation::Idle => None,
            Rotation::Wanted => Some(self.current.generation + 1),
            Rotation::Distributed { next, .. } => Some(next.generation),
            Rotation::Switched { former, .. } => Some(former.generation),
        };
        std::iter::once(self.current.generation).chain(second).collect()
    }
}

/// Returns the address of a node inside the tunnels, by its number and key generation; `None` if
/// the number is too large for the prefix.
pub fn tunnel_address(number: u64, generation: u64) -> Option<Ipv4Addr> {
    let number = u32::try_from(number).ok().filter(|_| number < NUMBERS)?;
    let parity = u32::from(generation % 2 == 1);
    Some(Ipv4Addr::from(TUNNELS + number * 2 + parity))
}

/// Returns the UDP ports of all parallel tunnels for a key generation.
pub fn tunnel_ports(base: u16, lanes: u16, generation: u64) -> Vec<u16> {
    let parity = u16::from(generation % 2 == 1);
    (0..lanes.min(LANES_MAX)).map(|lane| base + 2 * lane + parity).collect()
}

/// Returns the UDP port of relays and hole punching, which is the one below WireGuard's first.
pub fn relay_port(base: u16) -> u16 {
    base.saturating_sub(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_generations_have_separate_addresses_and_ports() {
        assert_eq!(tunnel_address(1, 1), Some(Ipv4Addr::new(100, 64, 0, 3)));
        assert_eq!(tunnel_address(1, 2), Some(Ipv4Addr::new(100, 64, 0, 2)));
        assert_eq!(tunnel_address(NUMBERS - 1, 1), Some(Ipv4Addr::new(100, 127, 255, 255)));
        assert_eq!(tunnel_address(NUMBERS, 1), None);
        assert_eq!(tunnel_ports(WIREGUARD_PORT, 1, 2), [51_820]);
        assert_eq!(tunnel_ports(WIREGUARD_PORT, 2, 1), [51_821, 51_823]);
    }
}
