//! Network devices as values.

use std::{fmt, net::IpAddr};

use super::{Key, Object, ObjectKind, Objects, Update, Verb};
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
    /// Largest packet before segmentation, in bytes; 0 where it does not matter.
    pub gso_max: u32,
    /// Bridge that it is a port of.
    pub master: Option<String>,
    pub port: Option<PortFlags>,
    /// Whether it is administratively up.
    pub up: bool,
}

impl Link {
    /// Returns a device of this kind that is down and not configured.
    pub fn bare(kind: LinkKind) -> Self {
        let (alias, mac, mtu) = (String::new(), None, 0);
        Self { kind, alias, mac, mtu, gso_max: 0, master: None, port: None, up: false }
    }

    /// Returns a device that is up, is no port, and has a MAC of the kernel's choice.
    pub(crate) fn new(kind: LinkKind, alias: String, mtu: u32) -> Self {
        Self { alias, mtu, up: true, ..Self::bare(kind) }
    }
}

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
        port: u16,
    },
    /// A VXLAN device without learning whose packets travel in the tunnel's namespace: it was
    /// created there, and its socket stays there whatever namespace the device is in.
    Tunnelled { vni: u32, port: u16 },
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

/// Links are planned, executed and observed apart from other kinds, which depend on them.
impl ObjectKind<'_> for (&String, &Link) {
    const NAME: &'static str = "link";

    fn key(self) -> Key {
        Key::Link(self.1.kind.order(), self.0.clone())
    }

    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, link) = self;
        match verb {
            Verb::Remove => return write!(f, "ip link del {name}"),
            Verb::Change => write!(f, "ip link set {name}")?,
            Verb::Add => {
                write!(f, "ip link add {name}")?;
                write_kind(f, &link.kind)?;
            }
            Verb::AddPair { sandbox, name: inner_name, inner } => {
                write!(f, "ip link add {name} type veth peer {inner_name}")?;
                if let Some(mac) = inner.mac {
                    write!(f, " address {mac}")?;
                }
                write!(f, " netns {sandbox}; ip link set {name}")?;
            }
        }
        if let Some(mac) = link.mac {
            write!(f, " address {mac}")?;
        }
        if link.mtu != 0 {
            write!(f, " mtu {}", link.mtu)?;
        }
        if link.gso_max != 0 {
            write!(f, " gso_max_size {0} gso_ipv4_max_size {0}", link.gso_max)?;
        }
        if let Some(master) = &link.master {
            write!(f, " master {master}")?;
        }
        if !link.alias.is_empty() {
            write!(f, " alias {}", link.alias)?;
        }
        if link.up {
            write!(f, " up")?;
        }
        link.port.map_or(Ok(()), |port| write_port(f, port))
    }

    fn is_satisfied_by(self, (_, observed): Self) -> bool {
        let wanted = self.1;
        // A flag that the kernel does not support cannot be required.
        let known = |port: PortFlags| PortFlags {
            locked: port.locked.filter(|_| observed.port.is_none_or(|port| port.locked.is_some())),
            ..port
        };
        let mtu = if wanted.mtu == 0 { observed.mtu } else { wanted.mtu };
        let gso_max = if wanted.gso_max == 0 { observed.gso_max } else { wanted.gso_max };
        // A MAC that was not requested is the kernel's choice, or the parent's.
        let mac = wanted.mac.or(observed.mac);
        Link { port: wanted.port.map(known), mtu, gso_max, mac, ..wanted.clone() } == *observed
    }

    /// Setting the same MAC again would remove all neighbours of the link (`neigh_changeaddr`).
    fn update(self, (_, old): Self) -> Update {
        let (name, link) = self;
        let mac = link.mac.filter(|_| link.mac != old.mac);
        Update::ChangeWith(Object::Link(name.clone(), Link { mac, ..link.clone() }))
    }

    /// The planner removes links in a step of their own.
    fn needs_removal(self, _: &Objects) -> bool {
        false
    }
}

fn write_kind(f: &mut fmt::Formatter<'_>, kind: &LinkKind) -> fmt::Result {
    match kind {
        LinkKind::Bridge => write!(f, " type bridge mcast_snooping 0"),
        LinkKind::Vxlan { vni, local, port } => {
            write!(f, " type vxlan id {vni} local {local} dstport {port} nolearning")
        }
        LinkKind::Tunnelled { vni, port } => {
            write!(f, " type vxlan id {vni} dstport {port} nolearning (made in the tunnel)")
        }
        LinkKind::Tap => write!(f, " type tuntap mode tap multi_queue vnet_hdr"),
        LinkKind::WireGuard => write!(f, " type wireguard (asked for in the host)"),
        LinkKind::Veth | LinkKind::Inner { .. } | LinkKind::PointToPointLink => {
            write!(f, " type veth")
        }
        LinkKind::Stub { peer } => write!(f, " type veth peer {peer}"),
        LinkKind::Vlan { parent, tag } => write!(f, " link {parent} type vlan id {tag}"),
        LinkKind::Macvlan { parent, mode } => {
            let mode = format!("{mode:?}").to_lowercase();
            write!(f, " link {parent} type macvlan mode {mode}")
        }
        LinkKind::Ipvlan { parent, mode } => {
            let mode = format!("{mode:?}").to_lowercase();
            write!(f, " link {parent} type ipvlan mode {mode}")
        }
        LinkKind::Loopback | LinkKind::Internal | LinkKind::Foreign => Ok(()),
    }
}

fn write_port(f: &mut fmt::Formatter<'_>, port: PortFlags) -> fmt::Result {
    let word = |on: bool| if on { "on" } else { "off" };
    write!(
        f,
        " type bridge_slave learning {} flood {} neigh_suppress {}",
        word(port.learning),
        word(port.flood),
        word(port.neigh_suppress),
    )?;
    for (flag, set) in [("isolated", port.isolated), ("hairpin", port.hairpin)] {
        if set {
            write!(f, " {flag} on")?;
        }
    }
    port.locked.map_or(Ok(()), |locked| write!(f, " locked {}", word(locked)))
}
