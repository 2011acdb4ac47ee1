//! Published host ports, as elements of nftables maps.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{Facts, Focus, device, entry, put_all, unrouted};
use crate::dataplane::{Dataplane, Protocol, Publish};
use crate::kernel::state::{
    Family, Field, Object, Objects, Rule, RuleAction, RuleMatch, Set, setting,
};
use crate::names::{PUBLISHED_MARK, PUBLISHED_PRIORITY, REJOIN_PRIORITY};

pub(super) fn compile(host: &mut Objects, dataplane: &Dataplane, facts: Facts, focus: &Focus) {
    let mut translates = !dataplane.ingress.networks.is_empty();
    for publish in &dataplane.publish {
        if is_translated(publish, dataplane) {
            put_all(
                host,
                focus.has_port(publish.protocol, publish.host_port).then(|| translated(publish)),
            );
            translates = true;
        }
    }
    if translates && dataplane.host.nftables {
        let families = if facts.no_ipv6 { &[Family::V4][..] } else { &[Family::V4, Family::V6] };
        families.iter().for_each(|family| put_all(host, isolation_bypass(*family)));
        put_all(host, source_checks(dataplane));
    }
}

/// Lets `rp_filter` see the mark of translated packets. Otherwise it finds the way back to another
/// of our bridges prohibited, and drops the packets of containers to published ports.
pub(super) fn source_checks(dataplane: &Dataplane) -> impl Iterator<Item = Object> {
    let own = dataplane.networks.iter().filter(|(_, it)| device::borrowed(it).is_none());
    own.filter_map(|(key, it)| device::bridge(*key, it))
        .map(|bridge| setting(format!("net/ipv4/conf/{bridge}/src_valid_mark"), "1"))
}

/// Returns the addresses that published ports are translated to.
pub(super) fn targets(dataplane: &Dataplane) -> BTreeSet<IpAddr> {
    let publish = dataplane.publish.iter().filter(|publish| is_translated(publish, dataplane));
    let tasks = dataplane.ingress.ports.values().flat_map(|port| &port.backends);
    publish.map(|publish| publish.target).chain(tasks.map(|task| task.ip())).collect()
}

/// Returns whether the kernel translates a published port. All others are served by the proxy.
fn is_translated(publish: &Publish, dataplane: &Dataplane) -> bool {
    let reachable = dataplane.networks.get(&publish.network).is_some_and(|network| {
        !network.internal && device::bridge(publish.network, network).is_some()
    });
    let same_family = publish.host.is_ipv4() == publish.target.is_ipv4();
    reachable
        && same_family
        && !publish.host.is_loopback()
        && !dataplane.host.respects_firewall
        && !unrouted::shadows(dataplane, publish.network, publish.target)
}

fn translated(publish: &Publish) -> Object {
    let everywhere = publish.host.is_unspecified();
    let set = match (publish.host, publish.protocol) {
        (IpAddr::V4(_), Protocol::Tcp) if everywhere => Set::EverywhereTcp4,
        (IpAddr::V4(_), Protocol::Udp) if everywhere => Set::EverywhereUdp4,
        (IpAddr::V4(_), Protocol::Sctp) if everywhere => Set::EverywhereSctp4,
        (IpAddr::V6(_), Protocol::Tcp) if everywhere => Set::EverywhereTcp6,
        (IpAddr::V6(_), Protocol::Udp) if everywhere => Set::EverywhereUdp6,
        (IpAddr::V6(_), Protocol::Sctp) if everywhere => Set::EverywhereSctp6,
        (IpAddr::V4(_), Protocol::Tcp) => Set::PublishedTcp4,
        (IpAddr::V4(_), Protocol::Udp) => Set::PublishedUdp4,
        (IpAddr::V4(_), Protocol::Sctp) => Set::PublishedSctp4,
        (IpAddr::V6(_), Protocol::Tcp) => Set::PublishedTcp6,
        (IpAddr::V6(_), Protocol::Udp) => Set::PublishedUdp6,
        (IpAddr::V6(_), Protocol::Sctp) => Set::PublishedSctp6,
    };
    let address = (!everywhere).then(|| Field::from(publish.host));
    let key = address.into_iter().chain([Field::Port(publish.host_port)]).collect();
    entry(set, key, vec![publish.target.into(), Field::Port(publish.port)])
}

/// Returns the rules that let translated packets bypass isolation: they jump over the rules of
/// every bridge.
fn isolation_bypass(family: Family) -> [Object; 2] {
    let rule = |priority, on, action| Object::Rule(Rule { family, priority, on, action });
    let past = RuleAction::Goto(REJOIN_PRIORITY);
    [
        rule(PUBLISHED_PRIORITY, RuleMatch::Mark(PUBLISHED_MARK), past),
        rule(REJOIN_PRIORITY, RuleMatch::All, RuleAction::Nop),
    ]
}
