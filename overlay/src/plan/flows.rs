//! Tracked connections that a change of backends or published ports makes stale.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::Completeness;
use crate::dataplane::{Dataplane, Protocol, SilentTask};
use crate::kernel::state::{Element, Field, Flows, Key, Netns, Object, Objects, Op, Set};
use crate::names::OVERLAY_TABLE;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Backend {
    Serving,
    Draining,
}

/// Returns the connections to backends that have left. A backend that begins to drain loses only
/// its UDP flows, which have no end to wait for, and the connections that it has not answered.
pub(super) fn stale_connections(
    netns: &Netns,
    want: &Objects,
    seen: &Objects,
    completeness: Completeness,
) -> Vec<Op> {
    let want = backends(want);
    let vips: BTreeSet<IpAddr> = want.keys().map(|(vip, _)| *vip).collect();
    let stale = backends(seen).into_iter().filter_map(|((vip, backend), before)| {
        let draining = match want.get(&(vip, backend)) {
            None => false,
            Some(Backend::Draining) if before == Backend::Serving => true,
            Some(_) => return None,
        };
        let known = completeness == Completeness::Complete || vips.contains(&vip);
        let flows = Object::Flows(Flows::Balanced { vip, backend, draining });
        known.then(|| Op::remove(netns.clone(), flows))
    });
    stale.collect()
}

/// Returns the connections of the overlays whose subnets leave the host's main table.
pub(super) fn unmarked(netns: &Netns, want: &Objects, seen: &Objects) -> Vec<Op> {
    let moved = seen.values().filter_map(|object| {
        let Object::Address(_, net) = object else { return None };
        let route = Key::Route(OVERLAY_TABLE, net.trunc());
        (want.contains_key(&route) && !seen.contains_key(&route)).then(|| net.trunc())
    });
    moved
        .map(|subnet| Op::remove(netns.clone(), Object::Flows(Flows::Unmarked { subnet })))
        .collect()
}

/// Returns the connections with the own addresses of the tasks on unreachable nodes that are not in
/// `handled` yet. The kernel has no object for those, so `handled` is their only record.
pub(crate) fn lost_connections(desired: &Dataplane, handled: &mut BTreeSet<SilentTask>) -> Vec<Op> {
    let lost = desired.silent.iter().filter(|task| desired.unreachable.contains(&task.node));
    let before = std::mem::replace(handled, lost.cloned().collect());
    let mut ops = Vec::new();
    for task in handled.difference(&before) {
        let members = desired.sandboxes.iter();
        for (key, _) in members.filter(|(_, it)| it.attachments.contains_key(&task.network)) {
            let flows = task.addresses.iter().map(|&task| Object::Flows(Flows::Direct { task }));
            ops.extend(flows.map(|flows| Op::remove(Netns::Sandbox(key.clone()), flows)));
        }
    }
    ops
}

/// Returns the backends by VIP and address. Those of published ports have the unspecified VIP.
fn backends(objects: &Objects) -> BTreeMap<(IpAddr, IpAddr), Backend> {
    let backends = objects.values().filter_map(|object| {
        let Object::Element(Element { set, key, value }) = object else { return None };
        let (first, any) = (key.first()?.address()?, Ipv4Addr::UNSPECIFIED.into());
        Some(match set {
            Set::Only4 | Set::Only6 | Set::Backends4 | Set::Backends6 => {
                ((first, value.first()?.address()?), Backend::Serving)
            }
            Set::DrainingBackends4 | Set::DrainingBackends6 => {
                ((first, key.last()?.address()?), Backend::Draining)
            }
            Set::Serving4 | Set::Serving6 => ((any, first), Backend::Serving),
            Set::Draining4 | Set::Draining6 => ((any, first), Backend::Draining),
            _ => return None,
        })
    });
    backends.collect()
}

/// Returns the published UDP ports that were added, changed or removed. The kernel would keep
/// translating their flows as before, for as long as the client keeps sending.
pub(super) fn stale_bindings(
    netns: &Netns,
    want: &Objects,
    seen: &Objects,
    completeness: Completeness,
) -> Vec<Op> {
    let (want, seen) = (bindings(want), bindings(seen));
    let keys: BTreeSet<&(IpAddr, u16)> = want.keys().chain(seen.keys()).collect();
    let changed = |key: &&&(IpAddr, u16)| {
        want.get(**key) != seen.get(**key)
            && (completeness == Completeness::Complete || want.contains_key(**key))
    };
    let forget = |&(host, port): &(IpAddr, u16)| Object::Flows(Flows::Datagrams { host, port });
    keys.iter().filter(changed).map(|key| Op::remove(netns.clone(), forget(key))).collect()
}

/// Returns the published UDP ports, with their targets.
fn bindings(objects: &Objects) -> BTreeMap<(IpAddr, u16), &[Field]> {
    let binding = |element: &'_ Element| {
        let udp = element.key.contains(&Field::Protocol(Protocol::Udp.number()));
        let host = match element.set {
            Set::PublishedUdp4 | Set::PublishedUdp6 => element.key.first()?.address()?,
            Set::Balanced4 | Set::Balanced6 if udp => element.key.first()?.address()?,
            Set::BalancedEverywhere4 if udp => Ipv4Addr::UNSPECIFIED.into(),
            Set::BalancedEverywhere6 if udp => Ipv6Addr::UNSPECIFIED.into(),
            Set::EverywhereUdp4 => Ipv4Addr::UNSPECIFIED.into(),
            Set::EverywhereUdp6 => Ipv6Addr::UNSPECIFIED.into(),
            _ => return None,
        };
        match element.key.last()? {
            Field::Port(port) => Some((host, *port)),
            _ => None,
        }
    };
    let elements = objects.values().filter_map(|object| match object {
        Object::Element(element) => Some((binding(element)?, element.value.as_slice())),
        _ => None,
    });
    let of = |set| {
        objects.values().filter_map(move |object| match object {
            Object::Element(it) if it.set == set => it.key.first(),
            _ => None,
        })
    };
    // The proxy for loopback clients may have begun a flow while the port had no task.
    let proxied = of(Set::Proxied).filter_map(Field::address).flat_map(|address| {
        of(Set::SlotsUdp4).filter_map(move |port| match port {
            Field::Port(port) => Some(((address, *port), &[][..])),
            _ => None,
        })
    });
    elements.chain(proxied).collect()
}
