//! Overlays to which the host has no IPv4 route.
//!
//! Real machines may have the addresses of an overlay's members, and even that of its gateway. So
//! the host has neither the gateway address nor the subnet, and a packet is for a member only if its
//! connection says so: it is a reply to the member, or was sent to a published port. `host.nft`
//! marks these packets, and a rule looks them up in a table of their own.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net};

use super::{Facts, device, element, entry, put_all};
use crate::dataplane::{Dataplane, Network, NetworkKey, Port, Subnet};
use crate::kernel::state::{
    Family, Field, Neighbour, Object, Objects, Route, Rule, RuleAction, RuleMatch, Set, put,
    setting,
};
use crate::names::{
    self, LAST_RESORT_PRIORITY, OVERLAY_BRIDGE_ADDRESS, OVERLAY_MARK, OVERLAY_PRIORITY,
    OVERLAY_TABLE, PUBLISHED_MARK,
};

/// An ingress network is routed: the node is one of its members, and its default range is unused
/// elsewhere.
pub(super) fn is_unrouted(key: NetworkKey, network: &Network, dataplane: &Dataplane) -> bool {
    dataplane.host.nftables
        && !dataplane.host.overlay_routes
        && network.kind.overlay().is_some()
        && !dataplane.ingress.networks.contains_key(&key)
        && ipv4_subnets(network).next().is_some()
}

/// Returns a test for the subnets of a network that the host has an address in.
pub(super) fn routed_part(
    key: NetworkKey,
    network: &Network,
    dataplane: &Dataplane,
) -> impl Fn(&Subnet) -> bool + Copy + use<> {
    let unrouted = is_unrouted(key, network, dataplane);
    move |subnet| !unrouted || subnet.gateway.is_ipv6()
}

/// Returns whether packets that are translated to an address on `network` would reach a member of
/// another network, an overlay with that subnet.
pub(super) fn shadows(dataplane: &Dataplane, network: NetworkKey, address: IpAddr) -> bool {
    dataplane.networks.iter().any(|(key, other)| {
        *key != network
            && ipv4_subnets(other).any(|subnet| subnet.cidr.contains(&address))
            && is_unrouted(*key, other, dataplane)
    })
}

/// Adds the objects in the host.
pub(super) fn compile(host: &mut Objects, dataplane: &Dataplane, facts: Facts) {
    let networks = dataplane.networks.iter();
    let unrouted: Vec<_> = networks.filter(|(key, it)| is_unrouted(**key, it, dataplane)).collect();
    for (key, network) in &unrouted {
        bridge(host, &names::bridge(**key), network, dataplane);
    }
    if !unrouted.is_empty() {
        put_all(host, rules(dataplane, facts).map(Object::Rule));
    }
    let own = unrouted.iter().flat_map(|(_, it)| ipv4_subnets(it)).map(|subnet| subnet.cidr);
    let all = own.chain(dataplane.ingress.task_subnets.iter().copied());
    let all: Vec<Ipv4Net> =
        all.filter_map(|net| if let IpNet::V4(net) = net { Some(net) } else { None }).collect();
    // The subnets of a cluster do not overlap. Merged ones would be replaced with each new network.
    let nested = |net: &Ipv4Net| all.iter().any(|other| other != net && other.contains(net));
    let outermost = all.iter().filter(|net| !nested(net));
    put_all(host, outermost.map(|net| element(Set::Overlays, vec![Field::Prefix(net.trunc())])));
}

fn bridge(host: &mut Objects, bridge: &str, network: &Network, dataplane: &Dataplane) {
    let name = || Field::Name(bridge.to_owned());
    let map = |set, key, to: IpAddr| entry(set, key, vec![to.into()]);
    let own = IpAddr::V4(OVERLAY_BRIDGE_ADDRESS);
    put(host, element(Set::Unrouted, vec![name()]));
    put(host, Object::Address(bridge.to_owned(), own.into()));
    // The way back to a member seems to lead elsewhere, and the host may have a member's address.
    for (parameter, value) in [("rp_filter", "2"), ("arp_ignore", "1")] {
        put(host, setting(format!("net/ipv4/conf/{bridge}/{parameter}"), value));
    }
    // A UDP server that leaves the choice to the kernel usually replies from the node's address.
    let node = dataplane.underlay.as_ref().map(|underlay| underlay.vtep).filter(IpAddr::is_ipv4);
    for subnet in ipv4_subnets(network) {
        let (net, link) = (subnet.cidr.trunc(), bridge.to_owned());
        let route = Route { table: OVERLAY_TABLE, net, via: None, link, source: None };
        put(host, Object::Route(route));
        put(host, map(Set::GatewayHosts, vec![name(), subnet.gateway.into()], node.unwrap_or(own)));
    }
    let first = ipv4_subnets(network).next();
    put_all(host, first.map(|subnet| map(Set::GatewaySources, vec![name()], subnet.gateway)));
}

fn rules(dataplane: &Dataplane, facts: Facts) -> impl Iterator<Item = Rule> {
    let rule = |priority, on, action| Rule { family: Family::V4, priority, on, action };
    let lookup = RuleAction::Lookup(OVERLAY_TABLE);
    // VPN clients put a rule for all packets before the first one that they find.
    let before_others = facts.first_foreign_rule.map(|first| first.saturating_sub(1).max(1));
    let first = before_others.map_or(OVERLAY_PRIORITY, |before| before.min(OVERLAY_PRIORITY));
    // A reply of the host needs some route before it gets its mark, and so does `rp_filter`. On a
    // host without a default route that is the overlay's own, which other networks must not take.
    let own = dataplane.networks.iter().filter(|(_, it)| device::borrowed(it).is_none());
    let isolation = own.filter_map(|(key, it)| device::bridge(*key, it)).map(move |bridge| {
        rule(LAST_RESORT_PRIORITY + 1, RuleMatch::Iif(bridge), RuleAction::Prohibit)
    });
    isolation.chain([
        rule(first, RuleMatch::Mark(OVERLAY_MARK), lookup),
        rule(LAST_RESORT_PRIORITY, RuleMatch::Mark(PUBLISHED_MARK), lookup),
        rule(LAST_RESORT_PRIORITY + 2, RuleMatch::All, lookup),
    ])
}

/// Tells a sandbox the MAC of its gateway, for which nobody answers ARP requests.
pub(super) fn gateway_neighbours(
    inside: &mut Objects,
    key: NetworkKey,
    network: &Network,
    port: &Port,
    dataplane: &Dataplane,
) {
    for subnet in ipv4_subnets(network).filter(|_| is_unrouted(key, network, dataplane)) {
        let (link, mac) = (port.ifname.clone(), device::gateway_mac(network));
        put(inside, Object::Neighbour(Neighbour { link, address: subnet.gateway, mac }));
    }
}

fn ipv4_subnets(network: &Network) -> impl Iterator<Item = &Subnet> {
    network.subnets.iter().filter(|subnet| subnet.gateway.is_ipv4())
}
