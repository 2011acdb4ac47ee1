//! Requests that create, change and remove links.

use std::net::IpAddr;

use rtnetlink::{
    LinkBridge, LinkBridgePort, LinkUnspec, LinkVeth, LinkVxlan, LinkWireguard,
    packet_route::{
        RouteNetlinkMessage::{DelLink, NewLink},
        link::{
            AfSpecInet6, AfSpecUnspec, In6AddrGenMode, InfoData, InfoVeth, LinkAttribute,
            LinkFlags, LinkMessage,
        },
    },
};

use crate::kernel::state::{Link, LinkKind, PortFlags};
use crate::kernel::uapi::{NLM_F_CREATE, NLM_F_EXCL};
use crate::kernel::{codec::Message, sysctl};
use crate::{mtu, names::LINK_GROUP};

/// Returns the request that creates a bridge, VXLAN or WireGuard device, down and unmarked.
pub(crate) fn create(name: &str, link: &Link) -> Option<Message> {
    Some(creation(described(device(name, link)?, link, None)))
}

/// Returns the request that creates a device in the namespace behind `netns`, sent from another
/// one: the device's own socket stays in the sender's namespace.
pub(crate) fn create_in(name: &str, link: &Link, netns: u32) -> Option<Message> {
    Some(creation(described(device(name, link)?, link, Some(netns))))
}

/// Returns the request that creates a veth: the other end in the namespace behind `netns`, and the
/// veth itself in the one behind `own`, or in the socket's.
pub(crate) fn create_pair(
    name: &str,
    link: &Link,
    inner_name: &str,
    inner: &Link,
    netns: u32,
    own: Option<u32>,
) -> Message {
    creation(described(veth(name, inner_name, inner, Some(netns)), link, own))
}

pub(crate) fn creation(device: LinkMessage) -> Message {
    Message::request(&NewLink(device), NLM_F_CREATE | NLM_F_EXCL)
}

/// Adds our group, the MTU and MAC of `link`, and the target namespace to a new device.
pub(crate) fn described(mut device: LinkMessage, link: &Link, netns: Option<u32>) -> LinkMessage {
    let attributes = &mut device.attributes;
    attributes.push(LinkAttribute::Group(LINK_GROUP));
    attributes.extend((link.mtu != 0).then_some(LinkAttribute::Mtu(link.mtu)));
    attributes.extend(link.mac.map(|mac| LinkAttribute::Address(mac.0.into())));
    attributes.extend(netns.map(|fd| LinkAttribute::NetNsFd(fd.cast_signed())));
    device
}

fn device(name: &str, link: &Link) -> Option<LinkMessage> {
    Some(match &link.kind {
        // Snooping would drop multicast frames that neighbour discovery needs.
        LinkKind::Bridge => LinkBridge::new(name).mcast_snooping(false).build(),
        LinkKind::Vxlan { vni, local, port } => vxlan(name, *vni, Some(*local), *port),
        LinkKind::Tunnelled { vni, port } => vxlan(name, *vni, None, *port),
        LinkKind::WireGuard => LinkWireguard::new(name).build(),
        LinkKind::Stub { peer } => veth(name, peer, &Link { mac: None, ..link.clone() }, None),
        _ => return None,
    })
}

/// Without a source address, the route to the destination determines it.
fn vxlan(name: &str, vni: u32, local: Option<IpAddr>, port: u16) -> LinkMessage {
    let device = LinkVxlan::new(name, vni).port(port).learning(false);
    match local {
        // The inner packet has its own checksum, and some hardware gets the outer one wrong.
        Some(IpAddr::V4(v4)) => device.local(v4).udp_csum(false),
        // Over IPv6 the checksum is mandatory (RFC 8200) unless both ends agree.
        Some(IpAddr::V6(v6)) => device.local6(v6),
        None => device.udp_csum(false),
    }
    .build()
}

fn veth(name: &str, peer_name: &str, peer: &Link, netns: Option<u32>) -> LinkMessage {
    let peer = described(LinkUnspec::new_with_name(peer_name).build(), peer, netns);
    LinkVeth::new(name, peer_name).set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)])).build()
}

/// Returns the request that marks a link as ours.
pub(crate) fn mark(index: u32, alias: &str) -> Message {
    change(LinkUnspec::new_with_ifindex(index).link_group(LINK_GROUP).alias(alias).build())
}

/// Returns the requests that give the link with this index the values of `link`; `master` is the
/// bridge's index, 0 for none.
///
/// Two requests, because port flags can only be set on a port, and must be set before it is up.
pub(crate) fn configure(index: u32, link: &Link, master: u32) -> Vec<Message> {
    let mut first = LinkUnspec::new_with_ifindex(index);
    if link.kind != LinkKind::Loopback {
        first = first.alias(&link.alias);
        if link.mtu != 0 {
            first = first.mtu(link.mtu);
        }
        if link.gso_max != 0 {
            first = first
                .append_attribute(LinkAttribute::GsoMaxSize(link.gso_max))
                .append_attribute(LinkAttribute::GsoIpv4MaxSize(link.gso_max));
        }
        // Below IPv6's smallest MTU, or without IPv6 in the kernel, a link has no IPv6 settings.
        if link.mtu >= mtu::MINIMUM && sysctl::has_ipv6() {
            // No link-local address: all nodes share the gateway's MAC, so a bridge must not send
            // packets of its own.
            let ipv6 = AfSpecUnspec::Inet6(vec![AfSpecInet6::AddrGenMode(In6AddrGenMode::None)]);
            first = first.append_attribute(LinkAttribute::AfSpecUnspec(vec![ipv6]));
        }
    }
    if let Some(mac) = link.mac {
        first = first.address(mac.0.into());
    }
    let mut second = LinkUnspec::new_with_ifindex(index).build();
    if let Some(flags) = link.port {
        first = first.controller(master);
        second = port(index, flags);
    }
    second.header.flags.set(LinkFlags::Up, link.up);
    second.header.change_mask = LinkFlags::Up;
    vec![change(first.build()), change(second)]
}

fn port(index: u32, flags: PortFlags) -> LinkMessage {
    let port = LinkBridgePort::new(index)
        .learning(flags.learning)
        .flood(flags.flood)
        .neigh_suppress(flags.neigh_suppress)
        .isolated(flags.isolated)
        .hairpin(flags.hairpin);
    match flags.locked {
        Some(locked) => port.locked(locked).build(),
        None => port.build(),
    }
}

/// Returns the request that renames a link, which must be down.
pub(crate) fn rename(index: u32, name: &str) -> Message {
    change(LinkUnspec::new_with_ifindex(index).name(name).build())
}

pub(crate) fn delete(name: &str) -> Message {
    Message::request(&DelLink(LinkUnspec::new_with_name(name).build()), 0)
}

fn change(link: LinkMessage) -> Message {
    Message::request(&NewLink(link), 0)
}
