//! Filters for the connections that leave a network, and the members whose connections are counted.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use weft_model::spec::rules::{RulePeer, UsedPort, guarded_prefixes};

use super::{Focus, Wanted, address_in, by_family, element};
use crate::dataplane::Dataplane;
use crate::kernel::state::{Field, Object, Objects, Set, put};

/// Allowed destinations by port; `None` for all ports.
type Open = BTreeMap<UsedPort, Vec<IpNet>>;

pub(super) fn compile(host: &mut Objects, dataplane: &Dataplane, focus: &Focus) {
    for &address in dataplane.counted.iter().filter(|it| focus.has_address(it)) {
        put(host, address_in(address, Set::Counted4, Set::Counted6));
        put(host, address_in(address, Set::CountedOut4, Set::CountedOut6));
    }
    let everything = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()]
        .map(|it| IpNet::new_assert(it, 0));
    for (&from, rules) in dataplane.restricted.iter().filter(|(from, _)| focus.has_address(from)) {
        let (mut nodes, mut outside) = (Open::new(), Open::new());
        for (peer, port) in rules.iter().flat_map(|it| it.ports.each().map(|port| (&it.peer, port)))
        {
            let (nodes, outside) =
                (nodes.entry(port).or_default(), outside.entry(port).or_default());
            match *peer {
                RulePeer::Nodes => nodes.extend(everything),
                RulePeer::Prefix(net) | RulePeer::Outside(net)
                    if net.addr().is_ipv4() != from.is_ipv4() => {}
                RulePeer::Prefix(net) if net.prefix_len() == net.max_prefix_len() => {
                    nodes.push(net);
                    outside.push(net);
                }
                RulePeer::Prefix(net) | RulePeer::Outside(net) => {
                    outside.extend(without(net, &guarded_prefixes()))
                }
                RulePeer::Name(_) => {}
            }
        }
        put(host, address_in(from, Set::Restricted4, Set::Restricted6));
        open(host, by_family(from, Set::OpenNodes4, Set::OpenNodes6), from, &nodes);
        open(host, by_family(from, Set::OpenOutside4, Set::OpenOutside6), from, &outside);
    }
}

fn open(host: &mut Objects, set: Set, from: IpAddr, open: &Open) {
    for (port, nets) in open {
        let covered = port.and(open.get(&None)).map_or(&[][..], Vec::as_slice);
        let nets =
            IpNet::aggregate(nets).into_iter().filter(|it| it.addr().is_ipv4() == from.is_ipv4());
        let (protocol, port) = port.map_or((0, 0), |(protocol, port)| (protocol.number(), port));
        for net in nets.flat_map(|net| without(net, covered)) {
            put(
                host,
                element(
                    set,
                    vec![
                        Field::Range(from.into()),
                        Field::Range(net),
                        Field::Protocol(protocol),
                        Field::Port(port),
                    ],
                ),
            );
        }
    }
}

/// Returns the prefixes that make up `net` without the `holes`.
fn without(net: IpNet, holes: &[IpNet]) -> Vec<IpNet> {
    if holes.iter().any(|hole| hole.contains(&net)) {
        return Vec::new();
    }
    let inner = Vec::from_iter(holes.iter().copied().filter(|hole| net.contains(hole)));
    match net.subnets(net.prefix_len() + 1) {
        Ok(halves) if !inner.is_empty() => halves.flat_map(|half| without(half, &inner)).collect(),
        _ => vec![net],
    }
}

/// Takes down the ports of the sandboxes with rules, on a host without our tables.
pub(super) fn disconnect(host: &mut Objects, wanted: &mut Wanted, dataplane: &Dataplane) {
    for object in host.values_mut() {
        if let Object::Link(name, link) = object
            && let Some(end) =
                wanted.pairs.get(name).filter(|end| dataplane.ruled.contains(&end.sandbox))
        {
            link.up = false;
            let why = "the service has rules, and this node has nftables = false";
            wanted.refused.insert(end.sandbox.clone(), why.to_owned());
        }
    }
}
