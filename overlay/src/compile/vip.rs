//! Virtual IP addresses, as elements of two nftables maps.

use std::net::IpAddr;

use itertools::Itertools as _;

use super::{address_in, element, entry, put_all};
use crate::dataplane::{Dataplane, OnDemand, Sandbox, Vips};
use crate::kernel::state::{Field, Object, Objects, Set, put};
use crate::names::{SLOTS, stable_hash};

/// The sets that [`compile`] fills.
pub(crate) const SETS: [Set; 6] =
    [Set::Vips4, Set::Vips6, Set::Only4, Set::Only6, Set::Backends4, Set::Backends6];

const DRAINING: [Set; 2] = [Set::DrainingBackends4, Set::DrainingBackends6];

/// Returns whether an object stands for a VIP or one of its backends.
pub(crate) fn is_element(object: &Object) -> bool {
    matches!(object, Object::Element(it) if SETS.contains(&it.set) || DRAINING.contains(&it.set))
}

/// Adds the elements of these VIPs. A VIP without backends stays in the set of VIPs, so that
/// connections are refused instead of timing out.
pub(crate) fn compile(inside: &mut Objects, key: &str, vips: &Vips) {
    for (vip, backends) in vips {
        let (all, only, map) = match vip {
            IpAddr::V4(_) => (Set::Vips4, Set::Only4, Set::Backends4),
            IpAddr::V6(_) => (Set::Vips6, Set::Only6, Set::Backends6),
        };
        let address = Field::from(*vip);
        put(inside, element(all, vec![address.clone()]));
        let same: Vec<IpAddr> =
            backends.iter().copied().filter(|backend| backend.is_ipv4() == vip.is_ipv4()).collect();
        if let [backend] = same[..] {
            put(inside, entry(only, vec![address], vec![backend.into()]));
            continue;
        }
        for (slot, backend) in slots(key, *vip, &same) {
            let key = vec![address.clone(), Field::Number(slot)];
            put(inside, entry(map, key, vec![backend.into()]));
        }
    }
}

/// Returns the number of elements that [`compile`] adds for a VIP with these backends.
pub(crate) fn element_count(backends: &[IpAddr]) -> usize {
    1 + if backends.len() > 1 { SLOTS as usize } else { backends.len() }
}

/// Adds the elements that select the packets for the queue.
pub(crate) fn on_demand(inside: &mut Objects, OnDemand { blocks, direct }: &OnDemand) {
    put_all(inside, blocks.iter().map(|it| address_in(*it, Set::Blocks4, Set::Blocks6)));
    put_all(inside, direct.iter().map(|it| address_in(*it, Set::Direct4, Set::Direct6)));
}

/// Returns the VIPs of a sandbox with each of their draining backends.
pub(crate) fn draining(
    sandbox: &Sandbox,
    dataplane: &Dataplane,
) -> impl Iterator<Item = (IpAddr, IpAddr)> {
    let own = dataplane.draining.iter().filter(|(vip, _)| sandbox.vips.contains_key(vip));
    own.flat_map(|(vip, backends)| backends.iter().map(|backend| (*vip, *backend)))
}

pub(crate) fn draining_element((vip, backend): (IpAddr, IpAddr)) -> Object {
    element(DRAINING[usize::from(vip.is_ipv6())], vec![vip.into(), backend.into()])
}

/// Removes the elements of [`draining_element`], and returns their pairs.
pub(crate) fn take_draining(inside: &mut Objects) -> Vec<(IpAddr, IpAddr)> {
    let mut pairs = Vec::new();
    inside.retain(|_, object| match object {
        Object::Element(it) if DRAINING.contains(&it.set) => {
            pairs.extend(it.key.iter().filter_map(Field::address).tuples::<(_, _)>());
            false
        }
        _ => true,
    });
    pairs
}

/// Fills the slots round-robin. If there are more backends than slots, each sandbox starts at a
/// different backend, so that together they use all of them.
pub(super) fn slots<'a, T: Copy>(
    key: &str,
    vip: IpAddr,
    backends: &'a [T],
) -> impl Iterator<Item = (u32, T)> + use<'a, T> {
    let start = if backends.len() > SLOTS as usize {
        stable_hash(format!("{key}/{vip}").as_bytes()) as usize % backends.len()
    } else {
        0
    };
    let filled = if backends.is_empty() { 0 } else { SLOTS };
    (0..filled).map(move |slot| (slot, backends[(start + slot as usize) % backends.len()]))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn slots_are_shared_evenly_and_excess_backends_rotate() {
        let vip: IpAddr = "10.0.0.1".parse().unwrap();
        let three: Vec<IpAddr> = (1..=3).map(|n| IpAddr::from([10, 0, 1, n])).collect();
        let mut count = BTreeMap::new();
        for (_, backend) in slots("a", vip, &three) {
            *count.entry(backend).or_insert(0) += 1;
        }
        assert_eq!(count.values().copied().collect::<Vec<_>>(), [22, 21, 21]);
        assert_eq!(slots::<IpAddr>("a", vip, &[]).count(), 0);
        let many: Vec<IpAddr> = (0..200).map(|n| IpAddr::from([10, 0, 1, n])).collect();
        let first = |key: &str| slots(key, vip, &many).next();
        assert!((0..20).map(|n| format!("s{n}")).any(|key| first(&key) != first("a")));
    }
}
