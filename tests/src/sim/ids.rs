//! Numbers, names and addresses of the simulated hosts.

use std::net::SocketAddr;

use weft_model::NodeId;

use super::HOSTS;

/// Number of a host, from 1. Clients have number 0.
pub(super) type HostId = u8;

/// Host number of all callers.
pub(super) const CLIENTS: HostId = 0;

pub(super) fn host_name(host: HostId) -> String {
    format!("n{host}")
}

/// Returns the node ID of a host. Generation 0 is the initial member; each replacement of the
/// machine increases the generation.
pub(super) fn node_id(host: HostId, generation: u8) -> NodeId {
    let mut bytes = [host; 32];
    bytes[31] = generation;
    NodeId::from_bytes(bytes)
}

/// Returns the address for control connections.
pub(super) fn address(host: HostId) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, host], 2377))
}

pub(super) fn host_at(address: &str) -> Option<HostId> {
    let address: SocketAddr = address.parse().ok()?;
    (1..=HOSTS).find(|host| self::address(*host) == address)
}
