//! Filters for the connections that leave a network, and the members whose connections are counted.
//!
//! To remove an element from a set of ranges, the kernel searches the whole set, and does not yield
//! the processor. So a rule must not become many ranges: kinds of rules that may overlap have sets of
//! their own, and the exceptions from all prefixes are in the skeleton.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use weft_model::spec::rules::{Rule, RulePeer, UsedPort};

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
    for (&from, rules) in dataplane.restricted.iter().filter(|(from, _)| focus.has_address(from)) {
        put(host, address_in(from, Set::Restricted4, Set::Restricted6));
        open(host, from, rules.iter());
    }
}

fn open<'a>(host: &mut Objects, from: IpAddr, rules: impl Iterator<Item = &'a Rule>) {
    let mut nodes = Open::new();
    let mut outside = Open::new();
    for (peer, port) in rules.flat_map(|rule| rule.ports.each().map(|port| (&rule.peer, port))) {
        match *peer {
            RulePeer::Nodes => {
                nodes.entry(port).or_default().push(IpNet::new_assert(from, 0).trunc())
            }
            RulePeer::Prefix(net) | RulePeer::Outside(net)
                if net.addr().is_ipv4() != from.is_ipv4() => {}
            RulePeer::Prefix(net) if net.prefix_len() == net.max_prefix_len() => {
                open_address(host, from, net.addr(), port)
            }
            RulePeer::Prefix(net) | RulePeer::Outside(net) => {
                outside.entry(port).or_default().push(net)
            }
            RulePeer::Name(_) => {}
        }
    }

    if nodes.contains_key(&None) {
        nodes.retain(|port, _| port.is_none());
    }
    open_ranges(host, by_family(from, Set::OpenNodes4, Set::OpenNodes6), from, &nodes);

    for net in IpNet::aggregate(&outside.remove(&None).unwrap_or_default()) {
        let set = by_family(from, Set::OpenPrefixes4, Set::OpenPrefixes6);
        put(host, element(set, vec![Field::Range(from.into()), Field::Range(net)]));
    }
    open_ranges(host, by_family(from, Set::OpenOutside4, Set::OpenOutside6), from, &outside);
}

fn open_address(host: &mut Objects, from: IpAddr, to: IpAddr, port: UsedPort) {
    let mut key = vec![from.into(), to.into()];
    let set = match port {
        None => by_family(from, Set::OpenAddresses4, Set::OpenAddresses6),
        Some((protocol, port)) => {
            key.extend([Field::Protocol(protocol.number()), Field::Port(port)]);
            by_family(from, Set::OpenAddressPorts4, Set::OpenAddressPorts6)
        }
    };
    put(host, element(set, key));
}

/// Adds an element for each prefix and each run of its ports.
fn open_ranges(host: &mut Objects, set: Set, from: IpAddr, open: &Open) {
    let mut by_prefix: BTreeMap<(IpNet, u8), Vec<u16>> = BTreeMap::new();
    for (port, nets) in open {
        let (protocol, port) = port.map_or((0, 0), |(protocol, port)| (protocol.number(), port));
        for net in IpNet::aggregate(nets) {
            by_prefix.entry((net, protocol)).or_default().push(port);
        }
    }
    for ((net, protocol), ports) in by_prefix {
        for run in ports.chunk_by(|port, next| next - port == 1) {
            let ports = match *run {
                [first, .., last] => Field::Ports(first, last),
                _ => Field::Port(run[0]),
            };
            let key = vec![
                Field::Range(from.into()),
                Field::Range(net),
                Field::Protocol(protocol),
                ports,
            ];
            put(host, element(set, key));
        }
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use weft_model::spec::rules::guarded_prefixes;

    use super::*;

    #[test]
    fn a_rule_is_one_element_also_where_it_overlaps_others() {
        for (from, list) in [
            ("172.18.0.2", "0.0.0.0/0"),
            ("172.18.0.2", "0.0.0.0/0:8000-8049 10.0.0.5 192.0.2.0/24 host:80-90"),
            ("fd01::2", "::/0"),
            ("fd01::2", "[::/0]:443 [::/0]:445 2001:db8::/64 [2001:db8::7]:443"),
        ] {
            let rules = Vec::from_iter(list.split(' ').map(|text| Rule::egress(text).unwrap()));
            let mut host = Objects::default();
            open(&mut host, from.parse().unwrap(), rules.iter());
            assert_eq!(host.len(), rules.len(), "{list}");
        }
    }

    #[test]
    fn skeleton_closes_the_guarded_prefixes() {
        let rules = include_str!("../kernel/nft/skeleton/host.nft").lines();
        let closed = rules.filter_map(|rule| {
            let (_, net) = rule.strip_suffix(" goto deny_outside")?.split_once("daddr ")?;
            net.parse::<IpNet>().ok()
        });
        assert_eq!(BTreeSet::from_iter(closed), BTreeSet::from(guarded_prefixes()));
    }
}
