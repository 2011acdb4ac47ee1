//! Published ports of services.
//!
//! The node that a client connects to replaces the destination with a task's address, and routes
//! the packet into the ingress network with the client's address as its source. The task's
//! namespace notes which node the frame came from, and routes the replies back through it.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use super::{Focus, address_in, by_family, element, entry, put_all, vip};
use crate::dataplane::{BalancedPort, Dataplane, IngressNetwork, Network, Port, Protocol};
use crate::kernel::state::{
    Family, Field, Object, Objects, Route, Rule, RuleAction, RuleMatch, Set, put,
};
use crate::names::{self, ENTRY_MARK, ENTRY_PRIORITY, SLOTS, mac_for, stable_hash};

/// Adds the objects in the host.
pub(super) fn compile(host: &mut Objects, dataplane: &Dataplane, focus: &Focus) {
    let ingress = &dataplane.ingress;
    for (key, network) in &ingress.networks {
        put(host, element(Set::IngressBridges, vec![Field::Name(names::bridge(*key))]));
        for gateway in &network.gateways {
            put(host, element(Set::GatewayMacs, vec![Field::Mac(mac_for(gateway.clone()))]));
        }
    }
    put_all(host, ingress.proxied.map(|address| element(Set::Proxied, vec![address.into()])));
    for (mac, service) in ingress.replicas.iter().filter(|(mac, _)| focus.has_member(mac, &[])) {
        put(host, entry(Set::Replicas, vec![Field::Mac(*mac)], vec![Field::Number(*service)]));
    }
    for &task in &ingress.draining {
        put(host, address_in(task, Set::Draining4, Set::Draining6));
    }
    let node = dataplane.underlay.as_ref().map(|underlay| underlay.vtep);
    for (&(protocol, number), port) in &ingress.ports {
        if !focus.has_port(protocol, number)
            && !port.backends.iter().any(|task| focus.has_address(&task.ip()))
        {
            continue;
        }
        let key = [Field::Protocol(protocol.number()), Field::Port(number)];
        if !dataplane.host.respects_firewall && !port.proxy_protocol {
            put_all(host, port.addresses.iter().map(|address| listener(*address, &key)));
        }
        put_all(host, slot_choice(port).map(|set| element(set, key.to_vec())));
        for task in port.backends.iter().map(SocketAddr::ip) {
            put(host, address_in(task, Set::Serving4, Set::Serving6));
        }
        for family in [Family::V4, Family::V6] {
            let slots = slots(port, family, &format!("{node:?}")).into_iter();
            put_all(host, slots.filter_map(|slot| slot_element(protocol, number, slot)));
        }
    }
}

fn listener(address: IpAddr, key: &[Field]) -> Object {
    if address.is_unspecified() {
        let set = by_family(address, Set::BalancedEverywhere4, Set::BalancedEverywhere6);
        return element(set, key.to_vec());
    }
    element(by_family(address, Set::Balanced4, Set::Balanced6), [&[address.into()], key].concat())
}

/// Returns the set that says how connections get their slot; `None` for taking turns.
fn slot_choice(port: &BalancedPort) -> Option<Set> {
    // Every task has an IPv4 address.
    match port.backends.iter().filter(|task| task.is_ipv4()).count() {
        0 => Some(Set::Unserved),
        1 => Some(Set::OneSlot),
        _ => port.affinity.then_some(Set::Sticky),
    }
}

fn slots(port: &BalancedPort, family: Family, node: &str) -> Vec<(u32, SocketAddr)> {
    let all = port.backends.iter().copied();
    let tasks: Vec<_> = all.filter(|task| Family::of(task.ip()) == family).collect();
    let Some(first) = tasks.first() else { return Vec::new() };
    // Rendezvous hashing: all nodes agree, and a task that comes or goes moves no other's clients.
    let sticky = |slot: u32| {
        let weight = |task: &&SocketAddr| stable_hash(format!("{slot}/{}", task.ip()).as_bytes());
        (slot, *tasks.iter().max_by_key(weight).unwrap_or(first))
    };
    match slot_choice(port) {
        Some(Set::OneSlot) => vec![(0, *first)],
        Some(Set::Sticky) => (0..SLOTS).map(sticky).collect(),
        _ => vip::slots(node, first.ip(), &tasks).collect(),
    }
}

fn slot_element(protocol: Protocol, port: u16, (slot, task): (u32, SocketAddr)) -> Option<Object> {
    let set = match protocol {
        Protocol::Tcp => by_family(task.ip(), Set::SlotsTcp4, Set::SlotsTcp6),
        Protocol::Udp => by_family(task.ip(), Set::SlotsUdp4, Set::SlotsUdp6),
        Protocol::Sctp => return None,
    };
    let key = vec![Field::Port(port), Field::Number(slot)];
    Some(entry(set, key, vec![task.ip().into(), Field::Port(task.port())]))
}

/// Adds a mark, a rule and a route for each of the other nodes to a task's namespace. Replies
/// through the task's own node take the default route.
pub(super) fn return_paths(
    inside: &mut Objects,
    network: &Network,
    ingress: &IngressNetwork,
    port: &Port,
) {
    put(inside, gateway_mark(network.subnets.iter().map(|subnet| subnet.gateway), 0));
    for gateway in &ingress.gateways {
        let Some(mark) = gateway.iter().find_map(mark_of) else { continue };
        put(inside, gateway_mark(gateway.iter().copied(), mark));
        for &via in gateway {
            let (on, action) = (RuleMatch::ExactMark(mark), RuleAction::Lookup(mark));
            let rule = Rule { family: Family::of(via), priority: ENTRY_PRIORITY, on, action };
            put(inside, Object::Rule(rule));
            let (net, link) = (IpNet::new_assert(via, 0).trunc(), port.ifname.clone());
            let route = Route { table: mark, net, via: Some(via), link, source: None };
            put(inside, Object::Route(route));
        }
    }
}

/// Keeps multicast and broadcast on the task's own network. They would follow the default route.
pub(super) fn group_routes(inside: &mut Objects, port: &Port) {
    for (first, length) in [([224, 0, 0, 0], 4), ([255; 4], 32)] {
        let (net, link) = (IpNet::new_assert(IpAddr::from(first), length), port.ifname.clone());
        put(
            inside,
            Object::Route(Route { table: names::MAIN_TABLE, net, via: None, link, source: None }),
        );
    }
}

fn mark_of(gateway: &IpAddr) -> Option<u32> {
    match gateway {
        IpAddr::V4(address) => Some(ENTRY_MARK | (address.to_bits() & 0x00ff_ffff)),
        IpAddr::V6(_) => None,
    }
}

fn gateway_mark(gateway: impl Iterator<Item = IpAddr>, mark: u32) -> Object {
    entry(Set::Entries, vec![Field::Mac(mac_for(gateway))], vec![Field::Number(mark)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_task_moves_sticky_clients_only_to_itself() {
        let task = |n: u8| SocketAddr::from(([198, 19, 0, n], 80));
        let filled = |count: u8, node: &str| {
            let backends = (1..=count).map(task).collect();
            let port = BalancedPort { affinity: true, backends, ..Default::default() };
            slots(&port, Family::V4, node)
        };
        let (before, mut moved) = (filled(3, "a"), filled(4, "b"));
        moved.retain(|slot| !before.contains(slot));
        assert!((8..=24).contains(&moved.len()), "{moved:?}");
        assert!(moved.iter().all(|(_, to)| *to == task(4)), "{moved:?}");
    }
}
