//! Host-wide settings: published ports, point-to-point links between sandboxes, and limits on
//! changes to the host.

use std::net::IpAddr;

use ipnet::IpNet;

use super::{NetworkKey, Protocol};

/// Host port that is published for a sandbox.
///
/// The kernel translates packets sent to an address of the host, whether from outside, from the
/// host itself or from another sandbox. The client's address is preserved, except for clients on
/// the target's own bridge. A proxy serves loopback addresses, and pairs of `host` and `target` of
/// different families.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Publish {
    pub protocol: Protocol,
    /// Host address; `0.0.0.0` or `::` for all addresses of the family.
    pub host: IpAddr,
    pub host_port: u16,
    /// Network of the target; ports of internal networks are not published.
    pub network: NetworkKey,
    /// Address of the sandbox.
    pub target: IpAddr,
    /// Port of the sandbox.
    pub port: u16,
}

/// Point-to-point link between two sandboxes. It exists while both do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PointToPointLink {
    /// Both ends; they cannot have the same name in the same sandbox.
    pub ends: [PointToPointEnd; 2],
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PointToPointEnd {
    pub sandbox: String,
    /// Interface name inside the sandbox, 1 to 15 characters.
    pub ifname: String,
    pub addresses: Vec<IpNet>,
}

/// Limits on changes to the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostPolicy {
    /// Whether to enable IP forwarding. Without it containers reach the host and each other, but
    /// nothing outside.
    pub ip_forward: bool,
    /// Whether a host on which we have enabled forwarding also forwards between its own links.
    pub forward_all: bool,
    /// Whether the host has the gateway addresses of overlays, and routes to their subnets. It then
    /// reaches their members, and loses other machines with addresses in these subnets.
    pub overlay_routes: bool,
    /// Whether to create nftables tables in the host. Without them there is no masquerading, no
    /// published port except through the proxy, and no filter for VXLAN packets, incoming packets
    /// or packets to the host. Between members of a network without `icc` either nothing passes or
    /// everything, because openings need the tables, and sandboxes may send from any address. MACs
    /// stay pinned and networks isolated: neither depends on nftables.
    pub nftables: bool,
    /// Whether published ports obey the host's own rules for incoming packets. The kernel then
    /// translates nothing, and the proxy serves the ports like any other program of the host, so
    /// the rules need not be parsed. The drawback: the container does not see the client's address.
    pub respects_firewall: bool,
}

impl Default for HostPolicy {
    fn default() -> Self {
        Self {
            ip_forward: true,
            forward_all: false,
            overlay_routes: false,
            nftables: true,
            respects_firewall: false,
        }
    }
}
