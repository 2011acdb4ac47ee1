//! Links: bridges, VXLAN devices, veths, and their flags as ports.

mod change;

use std::collections::BTreeSet;
use std::net::IpAddr;

use rtnetlink::{
    LinkUnspec,
    packet_route::{RouteNetlinkMessage::GetLink, link::LinkMessage},
};

use super::{Indexes, child};
use crate::kernel::KernelError;
use crate::kernel::codec::{Message, attribute, attributes, get_ip, get_text, get_u32};
use crate::kernel::socket::Socket;
use crate::kernel::state::{Link, LinkKind, Object, Objects, PortFlags, put};
use crate::kernel::uapi::*;
use crate::names::{self, ALIAS_PREFIX, LINK_GROUP, Mac};
pub(crate) use change::{
    configure, create, create_in, create_pair, creation, delete, described, mark, rename,
};

/// Length of `struct ifinfomsg`.
const FIXED: usize = 16;
const UP: u32 = libc::IFF_UP as u32;

/// One link as dumped, ours or not.
#[derive(Clone, Debug, Default)]
pub(crate) struct RawLink {
    pub(crate) index: u32,
    pub(crate) name: String,
    pub(crate) mtu: u32,
    /// Largest packets of IPv4 and IPv6 before segmentation, and the most that the driver allows for
    /// them, in bytes; 0 if the kernel has no such setting.
    pub(crate) gso_max: [u32; 2],
    pub(crate) tso_max: u32,
    pub(crate) group: u32,
    pub(crate) up: bool,
    pub(crate) loopback: bool,
    pub(crate) alias: String,
    pub(crate) mac: Option<Mac>,
    master: Option<u32>,
    /// Index of the other end of a veth, in that end's namespace.
    peer: Option<u32>,
    pub(crate) kind: String,
    /// Whether Open vSwitch uses it: as a port of its kernel module, or opened by its own process.
    switched: bool,
    pub(crate) vxlan: Option<(u32, Option<IpAddr>, u16, bool)>,
    /// ID of the namespace that its packets travel in, if that is not its own.
    elsewhere: Option<i32>,
    /// Whether it is a TAP device with the options that we set.
    tap: bool,
    /// Kind of a vlan, macvlan or ipvlan device.
    child: Option<child::Child>,
    port: Option<PortFlags>,
    /// Packets that it has lost.
    pub(crate) losses: Losses,
}

/// Packets that a device has lost (`struct rtnl_link_stats64`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Losses {
    /// Received with an error.
    pub(crate) wrong: u64,
    /// Not sent because of an error, such as a missing destination.
    pub(crate) unsendable: u64,
    /// Received, but dropped for lack of room.
    pub(crate) not_taken: u64,
    /// Not sent for lack of room.
    pub(crate) not_sent: u64,
}

impl Losses {
    /// Parses numbers 4 to 7 of the structure: errors received and sent, dropped when received and
    /// when sent.
    fn parse(stats: &[u8]) -> Self {
        let number = |at: usize| {
            let bytes = stats.get(8 * at..8 * at + 8).and_then(|bytes| bytes.try_into().ok());
            bytes.map_or(0, u64::from_ne_bytes)
        };
        let [wrong, unsendable, not_taken, not_sent] = [4, 5, 6, 7].map(number);
        Self { wrong, unsendable, not_taken, not_sent }
    }
}

impl RawLink {
    pub(crate) fn is_our_bridge(&self) -> bool {
        self.kind == "bridge" && self.alias.starts_with(ALIAS_PREFIX)
    }
}

pub(crate) fn dump(socket: &mut Socket) -> Result<Vec<RawLink>, KernelError> {
    let question = Message::dump(&GetLink(LinkMessage::default()));
    socket.dump("links", &question, |message, rows| {
        if message.kind == RTM_NEWLINK {
            rows.extend(parse(message.body));
        }
    })
}

/// Parses the body of an RTM_NEWLINK message.
pub(crate) fn parse(body: &[u8]) -> Option<RawLink> {
    let flags = get_u32(body, 8)?;
    let mut link = RawLink {
        index: get_u32(body, 4)?,
        up: flags & UP != 0,
        loopback: flags & libc::IFF_LOOPBACK as u32 != 0,
        switched: flags & libc::IFF_PROMISC as u32 != 0,
        ..RawLink::default()
    };
    for (kind, value) in attributes(body, FIXED) {
        match kind {
            IFLA_IFNAME => link.name = get_text(value),
            IFLA_MTU => link.mtu = get_u32(value, 0)?,
            IFLA_GSO_IPV4_MAX_SIZE => link.gso_max[0] = get_u32(value, 0)?,
            IFLA_GSO_MAX_SIZE => link.gso_max[1] = get_u32(value, 0)?,
            IFLA_TSO_MAX_SIZE => link.tso_max = get_u32(value, 0)?,
            IFLA_IFALIAS => link.alias = get_text(value),
            IFLA_GROUP => link.group = get_u32(value, 0)?,
            IFLA_ADDRESS => link.mac = value.try_into().ok().map(Mac),
            IFLA_LINK => link.peer = get_u32(value, 0),
            IFLA_MASTER => link.master = get_u32(value, 0),
            IFLA_LINK_NETNSID => link.elsewhere = get_u32(value, 0).map(u32::cast_signed),
            IFLA_LINKINFO => parse_info(&mut link, value),
            IFLA_STATS64 => link.losses = Losses::parse(value),
            _ => {}
        }
    }
    if link.group == LINK_GROUP && !link.alias.starts_with(ALIAS_PREFIX) {
        link.alias = ALIAS_PREFIX.to_owned();
    }
    Some(link)
}

fn parse_info(link: &mut RawLink, info: &[u8]) {
    link.kind = attribute(info, 0, IFLA_INFO_KIND).map(get_text).unwrap_or_default();
    if link.kind == "vxlan" {
        link.vxlan = attribute(info, 0, IFLA_INFO_DATA).and_then(parse_vxlan);
    }
    let data = attribute(info, 0, IFLA_INFO_DATA);
    link.tap = link.kind == "tun" && data.is_some_and(is_our_tap);
    link.child = data.and_then(|data| child::parse(&link.kind, data));
    let slave = attribute(info, 0, IFLA_INFO_SLAVE_KIND).map(get_text);
    if slave.as_deref() == Some("openvswitch") {
        // The master is the kernel module, the same for all bridges.
        link.switched = true;
        link.master = None;
    }
    if slave.as_deref() == Some("bridge") {
        link.port = attribute(info, 0, IFLA_INFO_SLAVE_DATA).map(parse_port);
    }
}

fn parse_vxlan(data: &[u8]) -> Option<(u32, Option<IpAddr>, u16, bool)> {
    let local = attribute(data, 0, IFLA_VXLAN_LOCAL).or(attribute(data, 0, IFLA_VXLAN_LOCAL6));
    let port = attribute(data, 0, IFLA_VXLAN_PORT)?;
    let learning = attribute(data, 0, IFLA_VXLAN_LEARNING).is_some_and(|value| value == [1]);
    Some((
        get_u32(attribute(data, 0, IFLA_VXLAN_ID)?, 0)?,
        local.and_then(get_ip),
        u16::from_be_bytes(port.try_into().ok()?),
        learning,
    ))
}

/// Returns whether the data is that of a persistent TAP device with multiple queues and virtio-net
/// headers, without packet information.
fn is_our_tap(data: &[u8]) -> bool {
    let byte = |kind| attribute(data, 0, kind).and_then(|value| value.first().copied());
    let tap = u8::try_from(libc::IFF_TAP).ok();
    let flags = [IFLA_TUN_VNET_HDR, IFLA_TUN_PERSIST, IFLA_TUN_MULTI_QUEUE];
    byte(IFLA_TUN_TYPE) == tap
        && byte(IFLA_TUN_PI) == Some(0)
        && flags.into_iter().all(|kind| byte(kind) == Some(1))
}

fn parse_port(data: &[u8]) -> PortFlags {
    let on = |kind| attribute(data, 0, kind).is_some_and(|value| value == [1]);
    PortFlags {
        learning: on(IFLA_BRPORT_LEARNING),
        flood: on(IFLA_BRPORT_UNICAST_FLOOD),
        neigh_suppress: on(IFLA_BRPORT_NEIGH_SUPPRESS),
        isolated: on(IFLA_BRPORT_ISOLATED),
        hairpin: on(IFLA_BRPORT_MODE),
        locked: attribute(data, 0, IFLA_BRPORT_LOCKED).map(|value| value == [1]),
    }
}

/// Returns all links, and whether Open vSwitch uses them: a change means that its records have to
/// be read again.
pub(crate) fn switched(dump: &[RawLink]) -> BTreeSet<(String, u32, bool)> {
    dump.iter().map(|raw| (raw.name.clone(), raw.index, raw.switched)).collect()
}

pub(crate) fn indexes(dump: &[RawLink]) -> Indexes {
    let mut indexes = Indexes::default();
    for link in dump {
        indexes.insert(link.name.clone(), link.index);
    }
    indexes
}

/// Adds the links that are marked as ours, have a derived name, or a desired one; returns their
/// indexes. `tunnel` is the ID of the tunnel's namespace.
pub(crate) fn host_objects(
    dump: &[RawLink],
    wanted: &BTreeSet<String>,
    tunnel: Option<i32>,
    objects: &mut Objects,
) -> Indexes {
    let all = indexes(dump);
    let mut ours = Indexes::default();
    let shown = |raw: &&RawLink| {
        raw.alias.starts_with(ALIAS_PREFIX)
            || names::is_derived(&raw.name)
            || wanted.contains(&raw.name)
    };
    for raw in dump.iter().filter(shown) {
        ours.insert(raw.name.clone(), raw.index);
        let peer = || raw.peer.and_then(|index| all.name(index)).unwrap_or_default().to_owned();
        let veth = match names::is_stub(&raw.name) {
            true => LinkKind::Stub { peer: peer() },
            false => LinkKind::Veth,
        };
        let mut link = value(raw, &all, &all, veth);
        if let (Some(kind), "vxlan") = (tunnelled(raw, tunnel), raw.kind.as_str()) {
            link.kind = kind;
        }
        put(objects, Object::Link(raw.name.clone(), link));
    }
    ours
}

/// Returns the kind of a VXLAN device whose packets travel in another namespace: the tunnel's, or
/// one that is not ours.
fn tunnelled(raw: &RawLink, tunnel: Option<i32>) -> Option<LinkKind> {
    let elsewhere = raw.elsewhere?;
    Some(match raw.vxlan {
        Some((vni, None, port, false)) if Some(elsewhere) == tunnel => {
            LinkKind::Tunnelled { vni, port }
        }
        _ => LinkKind::Foreign,
    })
}

/// Adds the devices of the tunnel's namespace; returns their indexes, and the names of the
/// WireGuard devices.
pub(crate) fn tunnel_objects(dump: &[RawLink], objects: &mut Objects) -> (Indexes, Vec<String>) {
    let all = indexes(dump);
    let (mut ours, mut devices) = (Indexes::default(), Vec::new());
    for raw in dump.iter().filter(|raw| raw.loopback || raw.alias.starts_with(ALIAS_PREFIX)) {
        let mut link = value(raw, &all, &all, LinkKind::Foreign);
        if raw.loopback {
            link = Link { kind: LinkKind::Loopback, mac: None, mtu: 0, ..link };
        } else {
            ours.insert(raw.name.clone(), raw.index);
        }
        if link.kind == LinkKind::WireGuard {
            devices.push(raw.name.clone());
        }
        put(objects, Object::Link(raw.name.clone(), link));
    }
    (ours, devices)
}

/// Adds the loopback device, marked links, and those with a desired name.
pub(crate) fn sandbox_objects(
    dump: &[RawLink],
    wanted: &BTreeSet<String>,
    host: &Indexes,
    objects: &mut Objects,
) -> Indexes {
    let all = indexes(dump);
    let mut ours = Indexes::default();
    for raw in dump {
        let ours_if_there = raw.alias.starts_with(ALIAS_PREFIX) || wanted.contains(&raw.name);
        if raw.loopback {
            let link = Link { mac: None, mtu: 0, ..value(raw, &all, host, LinkKind::Loopback) };
            put(objects, Object::Link(raw.name.clone(), link));
        } else if ours_if_there {
            ours.insert(raw.name.clone(), raw.index);
            let outer = raw.peer.and_then(|index| host.name(index)).unwrap_or_default().to_owned();
            let veth = match names::is_point_to_point(&raw.alias) {
                true => LinkKind::PointToPointLink,
                false => LinkKind::Inner { outer },
            };
            put(objects, Object::Link(raw.name.clone(), value(raw, &all, host, veth)));
        }
    }
    ours
}

/// Converts a raw link. `parents` are the links that it can be created on, `veth` is the kind of a
/// veth in this namespace.
fn value(raw: &RawLink, all: &Indexes, parents: &Indexes, veth: LinkKind) -> Link {
    let parent = raw.peer.and_then(|index| parents.name(index)).unwrap_or_default();
    let kind = match (raw.kind.as_str(), raw.vxlan) {
        _ if raw.child.is_some() => {
            raw.child.map_or(LinkKind::Foreign, |child| child.on(parent.to_owned()))
        }
        _ if raw.loopback => LinkKind::Loopback,
        ("bridge", _) => LinkKind::Bridge,
        ("wireguard", _) => LinkKind::WireGuard,
        ("tun", _) if names::is_derived(&raw.name) => match raw.tap {
            true => LinkKind::Tap,
            false => LinkKind::Foreign,
        },
        // Of the kernel module, or of the daemon's own datapath.
        ("openvswitch" | "tun", _) => LinkKind::Internal,
        ("veth", _) => veth,
        ("vxlan", Some((vni, Some(local), port, false))) => LinkKind::Vxlan { vni, local, port },
        _ => LinkKind::Foreign,
    };
    let pinned = matches!(
        kind,
        LinkKind::Bridge
            | LinkKind::Internal
            | LinkKind::Inner { .. }
            | LinkKind::Macvlan { .. }
            | LinkKind::PointToPointLink
    );
    Link {
        mac: raw.mac.filter(|_| pinned),
        kind,
        alias: raw.alias.clone(),
        mtu: raw.mtu,
        gso_max: raw.gso_max[0].min(raw.gso_max[1]),
        master: raw.master.map(|index| all.name(index).unwrap_or_default().to_owned()),
        port: raw.port,
        up: raw.up,
    }
}

/// Returns whether a link carries packets. Querying a single link makes the kernel complete a
/// pending change of its carrier (since Linux 6.8; `linkwatch_sync_dev`).
pub(crate) fn has_carrier(socket: &mut Socket, index: u32) -> Result<bool, KernelError> {
    let question = Message::request(&GetLink(LinkUnspec::new_with_ifindex(index).build()), 0);
    let mut state = None;
    socket.ask("link state", question, |message| {
        if message.kind == RTM_NEWLINK {
            state = attribute(message.body, FIXED, IFLA_OPERSTATE).and_then(|v| v.first().copied());
        }
    })?;
    Ok(matches!(state, Some(IF_OPER_UP | IF_OPER_UNKNOWN)))
}

pub(crate) fn find(socket: &mut Socket, name: &str) -> Result<u32, KernelError> {
    read(socket, name)?
        .map(|link| link.index)
        .ok_or_else(|| KernelError::NoLink { name: name.to_owned() })
}

/// Reads a bridge, or the host's end of a sandbox's port.
pub(crate) fn read_in_host(
    socket: &mut Socket,
    name: &str,
    all: &Indexes,
) -> Result<Option<Link>, KernelError> {
    Ok(read(socket, name)?.map(|raw| value(&raw, all, all, LinkKind::Veth)))
}

fn read(socket: &mut Socket, name: &str) -> Result<Option<RawLink>, KernelError> {
    let question = Message::request(&GetLink(LinkUnspec::new_with_name(name).build()), 0);
    let mut link = None;
    let asked = socket.ask("link by name", question, |message| {
        if message.kind == RTM_NEWLINK {
            link = parse(message.body);
        }
    });
    match asked {
        Ok(()) | Err(KernelError::Refused { errno: libc::ENODEV, .. }) => Ok(link),
        Err(error) => Err(error),
    }
}
