//! One network on this node: bridge, VXLAN device, gateway addresses, entries for remote
//! attachments, and isolation.
//!
//! A bridge owned by an administrator is left unchanged: the host's uplink may be one of its ports,
//! and isolation rules would block the administrator's own traffic.

use std::collections::BTreeMap;
use std::net::IpAddr;

use weft_wireguard::Member;

use super::{
    Facts, Focus, by_family, device, element, gso_max, network_mtu, put_all, tunnel, unrouted,
};
use crate::dataplane::{
    Bridge, Dataplane, Kind, Network, NetworkKey, Overlay, Plain, Remote, Subnet,
};
use crate::kernel::state::{
    Family, Fdb, Field, Link, LinkKind, Neighbour, Object, Objects, PortFlags, ProhibitRoute, Rule,
    RuleAction, RuleMatch, Set, Switch, put, setting,
};
use crate::names::{self, INTERNAL_PRIORITY, ISOLATION_PRIORITY, ISOLATION_TABLE, Mac};

/// Port flags of a VXLAN device: MACs are configured instead of learned, and ARP requests are
/// answered locally.
const TUNNEL_PORT: PortFlags = PortFlags {
    learning: false,
    flood: false,
    neigh_suppress: true,
    isolated: false,
    hairpin: false,
    locked: Some(false),
};

pub(super) fn compile(
    host: &mut Objects,
    key: NetworkKey,
    network: &Network,
    dataplane: &Dataplane,
    facts: Facts,
    focus: &Focus,
) {
    let mtu = network_mtu(dataplane, key, facts);
    match &network.kind {
        Kind::Overlay(overlay) => {
            let bridge = names::bridge(key);
            let link = bridge_link(network, mtu);
            match (key, overlay) {
                (NetworkKey::Vni(vni), Overlay::Plain(plain)) => {
                    let link = Link { gso_max: gso_max(network, facts), ..link.clone() };
                    vxlan(host, vni, &bridge, &link, plain, dataplane, focus);
                }
                (NetworkKey::Vni(vni), Overlay::Encrypted(members)) => {
                    encrypted(host, vni, &bridge, &link, members, dataplane, focus);
                }
                (NetworkKey::Local(_), _) => {}
            }
            put(host, Object::Link(bridge.clone(), link));
            let routed = unrouted::routed_part(key, network, dataplane);
            gateways(host, &bridge, network, routed, facts);
            add_isolation(host, &bridge, network, routed, facts);
            put_all(host, (!network.internal).then(|| masquerade(&bridge)));
        }
        Kind::Bridge(bridge) if bridge.owned => {
            put(host, Object::Link(bridge.device.clone(), bridge_link(network, mtu)));
            gateways(host, &bridge.device, network, |_| true, facts);
            let is_used = dataplane.sandboxes.values().any(|it| it.attachments.contains_key(&key));
            let routed = |subnet: &Subnet| is_used || subnet.gateway.is_ipv6();
            add_isolation(host, &bridge.device, network, routed, facts);
            put(host, ignore_unused_route(&bridge.device));
            let masked = bridge.masquerade && !network.internal;
            put_all(host, masked.then(|| masquerade(&bridge.device)));
            openings(host, bridge);
        }
        Kind::Bridge(bridge) => {
            put(host, inside(&bridge.device));
            openings(host, bridge);
        }
        Kind::Ovs(ovs) if ovs.owned => {
            let link = Link { kind: LinkKind::Internal, ..bridge_link(network, mtu) };
            let (name, owner) = (ovs.bridge.clone(), Some(network.id.clone()));
            put(host, Object::Switch(Switch { name: name.clone(), network: owner, mac: link.mac }));
            put(host, Object::Link(name, link));
            gateways(host, &ovs.bridge, network, |_| true, facts);
            add_isolation(host, &ovs.bridge, network, |_| true, facts);
            put_all(host, (!network.internal).then(|| masquerade(&ovs.bridge)));
        }
        Kind::Ovs(ovs) => {
            let switch = Switch { name: ovs.bridge.clone(), network: None, mac: None };
            put(host, Object::Switch(switch));
        }
        Kind::Macvlan(_) | Kind::Ipvlan(_) => {}
    }
}

/// A bridge that answers ARP itself also holds back the announcement that an address has moved.
fn tunnel_port(vni: u32, dataplane: &Dataplane) -> PortFlags {
    PortFlags {
        neigh_suppress: !dataplane.with_routers.contains(&NetworkKey::Vni(vni)),
        ..TUNNEL_PORT
    }
}

fn bridge_link(network: &Network, mtu: u32) -> Link {
    let mac = Some(device::gateway_mac(network));
    Link { mac, ..Link::new(LinkKind::Bridge, names::alias(&network.id), mtu) }
}

/// Connects a network to the other nodes: a VXLAN device, and entries for the remote attachments.
fn vxlan(
    host: &mut Objects,
    vni: u32,
    bridge: &str,
    like: &Link,
    overlay: &Plain,
    dataplane: &Dataplane,
    focus: &Focus,
) {
    let Some(underlay) = &dataplane.underlay else { return };
    let device = names::vxlan(vni);
    let kind = LinkKind::Vxlan { vni, local: underlay.vtep, port: underlay.port };
    let (master, port) = (Some(bridge.to_owned()), Some(tunnel_port(vni, dataplane)));
    let link = Link { kind, mac: None, master, port, ..like.clone() };
    put(host, Object::Link(device.clone(), link));
    // The kernel refuses the other IP version. Probes report such a node.
    let fits = |other: &IpAddr| other.is_ipv4() == underlay.vtep.is_ipv4();
    for Remote { addresses, mac, vtep } in overlay
        .remotes
        .iter()
        .filter(|it| fits(&it.vtep) && focus.has_member(&it.mac, &it.addresses))
    {
        put_all(host, bridge_entries(bridge, &device, *mac, addresses));
        put(host, Object::Fdb(Fdb::Tunnel { link: device.clone(), mac: *mac, dst: *vtep }));
    }
    let copies = overlay
        .peers
        .iter()
        .filter(|it| fits(it))
        .map(|dst| Fdb::Copy { link: device.clone(), dst: *dst });
    put_all(host, copies.map(Object::Fdb));
}

/// Connects an encrypted network to the tunnel; without a tunnel the network stays on this node.
fn encrypted(
    host: &mut Objects,
    vni: u32,
    bridge: &str,
    like: &Link,
    members: &BTreeMap<Mac, Member>,
    dataplane: &Dataplane,
    focus: &Focus,
) {
    let Some(way) = &dataplane.tunnel else { return };
    let device = names::vxlan(vni);
    let (master, port) = (Some(bridge.to_owned()), Some(tunnel_port(vni, dataplane)));
    let link = Link { kind: tunnel::port(vni, way), mac: None, master, port, ..like.clone() };
    put(host, Object::Link(device.clone(), link));
    for (mac, member) in members.iter().filter(|(mac, it)| focus.has_member(mac, &it.addresses)) {
        put_all(host, bridge_entries(bridge, &device, *mac, &member.addresses));
    }
    put_all(host, tunnel::rows(&device, members, way));
    // Only on an ingress network is the host a member.
    if !dataplane.ingress.networks.contains_key(&NetworkKey::Vni(vni)) {
        put(host, element(Set::MembersOnly, vec![name(&device)]));
    }
}

/// Returns the bridge's entries for a remote attachment. Without them ARP is not suppressed, and
/// unicast frames are flooded to all ports.
fn bridge_entries(bridge: &str, device: &str, mac: Mac, addresses: &[IpAddr]) -> Vec<Object> {
    let row =
        Fdb::Behind { bridge: bridge.to_owned(), port: device.to_owned(), mac, learned: false };
    let own = addresses.iter().filter(|address| **address != Member::ANY_SOURCE);
    let neighbours = own.map(|address| {
        Object::Neighbour(Neighbour { link: bridge.to_owned(), address: *address, mac })
    });
    std::iter::once(Object::Fdb(row)).chain(neighbours).collect()
}

/// Enables IPv6 on a device, in case an administrator disabled it for new devices.
pub(super) fn enable_ipv6(bridge: &str) -> Object {
    setting(format!("net/ipv6/conf/{bridge}/disable_ipv6"), "0")
}

/// Makes the host ignore the IPv4 route of a bridge without members. The default bridge exists on
/// every host, and real machines may be in its subnet.
pub(super) fn ignore_unused_route(bridge: &str) -> Object {
    setting(format!("net/ipv4/conf/{bridge}/ignore_routes_with_linkdown"), "1")
}

/// Adds the gateway addresses; the bridge gets those of the subnets that are `routed`.
fn gateways(
    host: &mut Objects,
    bridge: &str,
    network: &Network,
    routed: impl Fn(&Subnet) -> bool,
    facts: Facts,
) {
    if network.has_ipv6() && !facts.no_ipv6 {
        put(host, enable_ipv6(bridge));
    }
    for subnet in &network.subnets {
        let set = by_family(subnet.gateway, Set::Gateways4, Set::Gateways6);
        put(host, element(set, vec![Field::Name(bridge.to_owned()), subnet.gateway.into()]));
        let net = ipnet::IpNet::new(subnet.gateway, subnet.cidr.prefix_len());
        // The prefix length comes from a network of the same family; otherwise the subnet is
        // invalid.
        let net = net.ok().filter(|_| routed(subnet));
        put_all(host, net.map(|net| Object::Address(bridge.to_owned(), net)));
    }
}

/// Isolates networks from each other by routing alone, so that isolation survives a flush of all
/// firewall rules.
fn add_isolation(
    host: &mut Objects,
    bridge: &str,
    network: &Network,
    routed: impl Fn(&Subnet) -> bool,
    facts: Facts,
) {
    put(host, element(Set::Bridges, vec![name(bridge)]));
    put(host, inside(bridge));
    if !network.internal {
        put(host, element(Set::Outward, vec![name(bridge)]));
    }
    for subnet in network.subnets.iter().filter(|subnet| routed(subnet)) {
        let route = ProhibitRoute { table: ISOLATION_TABLE, net: subnet.cidr.trunc() };
        put(host, Object::ProhibitRoute(route));
    }
    // Both families, whatever the subnets: a network without IPv6 must not forward it either.
    let families = if facts.no_ipv6 { &[Family::V4][..] } else { &[Family::V4, Family::V6] };
    for family in families.iter().copied() {
        let on = RuleMatch::Iif(bridge.to_owned());
        let rule = |priority, action| Rule { family, priority, on: on.clone(), action };
        let isolate = rule(ISOLATION_PRIORITY, RuleAction::Lookup(ISOLATION_TABLE));
        put(host, Object::Rule(isolate));
        if network.internal {
            put(host, Object::Rule(rule(INTERNAL_PRIORITY, RuleAction::Prohibit)));
        }
    }
}

/// Adds the connections that are allowed between members of a bridge without `icc`.
fn openings(host: &mut Objects, bridge: &Bridge) {
    for opening in bridge.openings.iter().filter(|_| !bridge.icc) {
        let set = by_family(opening.from, Set::Openings4, Set::Openings6);
        let key = vec![
            opening.from.into(),
            opening.to.into(),
            Field::Protocol(opening.protocol.number()),
            Field::Port(opening.port),
        ];
        put_all(host, (opening.from.is_ipv4() == opening.to.is_ipv4()).then(|| element(set, key)));
    }
}

fn inside(bridge: &str) -> Object {
    element(Set::Inside, vec![name(bridge), name(bridge)])
}

fn masquerade(bridge: &str) -> Object {
    element(Set::Masqueraded, vec![name(bridge)])
}

fn name(link: &str) -> Field {
    Field::Name(link.to_owned())
}
