//! Network devices as values.

use std::net::IpAddr;

use crate::dataplane::{IpvlanMode, MacvlanMode};
use crate::names::Mac;

/// A network device of ours.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    pub kind: LinkKind,
    /// `weft:<network id>`; only `weft:` while it is being created; a link with any other alias is
    /// not ours.
    pub alias: String,
    /// MAC, where it matters (bridges, and the ends inside sandboxes).
    pub mac: Option<Mac>,
    /// MTU in bytes; 0 where it does not matter (loopback).
    pub mtu: u32,
    /// Bridge that it is a port of.
    pub master: Option<String>,
    /// Flags as a port of the bridge.
    pub port: Option<PortFlags>,
    /// Whether it is administratively up.
    pub up: bool,
}

impl Link {
    /// Returns a device of this kind that is down and not configured.
    pub fn bare(kind: LinkKind) -> Self {
        let (alias, mac, mtu) = (String::new(), None, 0);
        Self { kind, alias, mac, mtu, master: None, port: None, up: false }
    }
}

/// Kind of a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkKind {
    /// The loopback device of a namespace; never created, never removed.
    Loopback,
    /// A bridge without STP and multicast snooping.
    Bridge,
    /// A VXLAN device without learning.
    Vxlan {
        /// VXLAN network identifier.
        vni: u32,
        /// Source address of its packets.
        local: IpAddr,
        /// Destination port.
        port: u16,
    },
    /// A VXLAN device without learning whose packets travel in the tunnel's namespace: it was
    /// created there, and its socket stays there whatever namespace the device is in.
    Tunnelled {
        vni: u32,
        /// Destination port.
        port: u16,
    },
    /// A persistent TAP device with multiple queues and virtio-net headers, which only the
    /// userspace WireGuard engine reads: without the engine nothing leaves.
    Tap,
    /// A WireGuard device in the tunnel's namespace whose packets travel in the host's: the request
    /// to create it was sent there, and its socket stays there.
    WireGuard,
    /// The host's end of a sandbox's port. Its other end is given when it is created.
    Veth,
    /// The end of a veth inside a sandbox.
    Inner {
        /// The host's end. An interface of the right name with another peer is replaced.
        outer: String,
    },
    /// An 802.1Q sub-interface of a host device.
    Vlan {
        parent: String,
        /// 802.1Q tag, 1 to 4094.
        tag: u16,
    },
    /// One end of a veth whose other end is in the same namespace: a device that is up and has no
    /// uplink.
    Stub { peer: String },
    /// Inside a sandbox, on a host device: an interface with its own MAC.
    Macvlan { parent: String, mode: MacvlanMode },
    /// Inside a sandbox, on a host device: an interface with the device's MAC.
    Ipvlan { parent: String, mode: IpvlanMode },
    /// One end of a point-to-point link between two sandboxes.
    PointToPointLink,
    /// The device of an Open vSwitch bridge, created and removed with the bridge.
    Internal,
    /// A device of another kind that has one of our names.
    Foreign,
}

/// Flags of a bridge port (linux/if_link.h, IFLA_BRPORT_*).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PortFlags {
    /// Learn MACs from traffic. Never desired: a learned entry hides a missing static one.
    pub learning: bool,
    /// Flood unicast frames with an unknown destination.
    pub flood: bool,
    /// Answer ARP requests and neighbour solicitations locally, instead of forwarding them.
    pub neigh_suppress: bool,
    /// Drop frames between this port and others that have this flag.
    pub isolated: bool,
    /// Allow frames to leave by the port on which they arrived.
    pub hairpin: bool,
    /// Accept only sources with a static entry. `None` if the kernel does not support the flag
    /// (before 5.18); there the `bridge weft` table alone pins MACs.
    pub locked: Option<bool>,
}

/// Position of a link in the order of creation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkOrder {
    /// Loopback, bridges, and parents of sandboxes' interfaces.
    First,
    /// VXLAN, TAP and WireGuard devices, and veths.
    Second,
    /// Interfaces inside sandboxes: created together with their outer end, or on a device outside.
    Third,
}

impl LinkKind {
    /// Returns the position in the order of creation.
    pub fn order(&self) -> LinkOrder {
        match self {
            LinkKind::Loopback
            | LinkKind::Bridge
            | LinkKind::Internal
            | LinkKind::Vlan { .. }
            | LinkKind::Stub { .. } => LinkOrder::First,
            LinkKind::Vxlan { .. }
            | LinkKind::Tunnelled { .. }
            | LinkKind::Tap
            | LinkKind::WireGuard
            | LinkKind::Veth
            | LinkKind::Foreign => LinkOrder::Second,
            LinkKind::Inner { .. }
            | LinkKind::Macvlan { .. }
            | LinkKind::Ipvlan { .. }
            | LinkKind::PointToPointLink => LinkOrder::Third,
        }
    }
}
