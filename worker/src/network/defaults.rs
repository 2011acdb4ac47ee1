//! Daemon settings that apply to new networks and containers of this node.

use std::net::IpAddr;

use ipnet::IpNet;
use weft_ipam::AddressPool;

pub const DEFAULT_BRIDGE: &str = "weft0";

/// Daemon settings for networks and containers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Defaults {
    /// Existing bridge to use instead of [`DEFAULT_BRIDGE`].
    pub bridge: Option<String>,
    /// Address of the default bridge, with the prefix length of its subnet.
    pub bip: Option<IpNet>,
    /// Part of the default bridge's subnet from which containers get addresses.
    pub fixed_cidr: Option<IpNet>,
    /// MTU of the default bridge, in bytes.
    pub mtu: Option<u32>,
    /// Whether containers on the default bridge can reach each other.
    pub icc: bool,
    /// Address for published ports. `None`: all addresses of both families.
    pub ip: Option<IpAddr>,
    pub ip_forward: bool,
    /// Whether that includes packets between the host's own links.
    pub forward_all: bool,
    /// Whether the host has routes to the subnets of overlays.
    pub overlay_routes: bool,
    /// Whether to add rules to the host's nftables.
    pub nftables: bool,
    /// Whether containers get all VIPs at their start, however many they are.
    pub preload_vips: bool,
    /// Whether the connections of containers on overlays are recorded.
    pub flows: bool,
    /// DNS servers of containers, instead of the host's.
    pub dns: Vec<IpAddr>,
    /// Search domains, instead of the host's.
    pub dns_search: Vec<String>,
    /// Resolver options, instead of the host's.
    pub dns_options: Vec<String>,
    /// Pools for new subnets. Empty: Docker's pools.
    pub pools: Vec<AddressPool>,
    /// Whether published ports obey the host's own firewall rules.
    pub respects_firewall: bool,
}

impl Default for Defaults {
    fn default() -> Self {
        Self {
            bridge: None,
            bip: None,
            fixed_cidr: None,
            mtu: None,
            icc: true,
            ip: None,
            ip_forward: true,
            forward_all: false,
            overlay_routes: false,
            nftables: true,
            preload_vips: false,
            flows: true,
            dns: Vec::new(),
            dns_search: Vec::new(),
            dns_options: Vec::new(),
            pools: Vec::new(),
            respects_firewall: false,
        }
    }
}
