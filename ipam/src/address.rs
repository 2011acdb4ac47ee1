//! Chooses addresses in a subnet: in order from a cursor, recently released ones last.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::IpNet;

use crate::Exhausted;

/// Source of addresses for [`choose_address`].
#[derive(Debug, Clone, Copy)]
pub struct Pool<'a> {
    /// The whole subnet. Its network and broadcast addresses are never assigned.
    pub subnet: IpNet,
    /// Part of the subnet that addresses are chosen from.
    pub range: IpNet,
    /// Never assigned: the gateway and the auxiliary addresses.
    pub reserved: &'a BTreeSet<IpAddr>,
    /// Most recently assigned address.
    pub cursor: Option<IpAddr>,
}

#[derive(Clone, Copy)]
pub struct Use<'a> {
    /// Returns whether an address is in use. A function, so that the caller need not collect all
    /// addresses of a network.
    pub taken: &'a dyn Fn(&IpAddr) -> bool,
    /// Recently released addresses, each with a number that grows with the time of release.
    pub resting: &'a BTreeMap<IpAddr, u64>,
}

/// Returns the next free address after the cursor, wrapping around. If only recently released
/// addresses are left, returns the one that was released first.
///
/// Addresses are assigned in order, so that a released one is reused as late as possible: stale DNS
/// answers and connection tracking entries may still point to it.
pub fn choose_address(pool: Pool<'_>, usage: Use<'_>) -> Result<IpAddr, Exhausted> {
    let (first, last) = pool.bounds();
    let start = match pool.cursor.map(bits) {
        Some(cursor) if cursor >= first && cursor < last => cursor + 1,
        Some(_) | None => first,
    };
    // Every skipped address is in one of three finite sets, so the search takes at most as many
    // steps as those sets have members, however large the subnet is.
    let fresh = (start..=last).chain(first..start).map(|bits| pool.address(bits)).find(|address| {
        !pool.reserved.contains(address)
            && !(usage.taken)(address)
            && !usage.resting.contains_key(address)
    });
    let rested = || {
        usage
            .resting
            .iter()
            .filter(|(address, _)| pool.can_choose(address) && !(usage.taken)(address))
            .min_by_key(|(_, released)| **released)
            .map(|(address, _)| *address)
    };
    fresh.or_else(rested).ok_or_else(|| pool.exhausted())
}

impl Pool<'_> {
    /// Returns the number of addresses that the pool can assign.
    pub fn size(&self) -> u128 {
        let (first, last) = self.bounds();
        let reserved = self
            .reserved
            .iter()
            .filter(|address| (first..=last).contains(&bits(**address)))
            .count();
        (last + 1).saturating_sub(first).saturating_sub(reserved as u128)
    }

    /// Returns whether the address may be chosen automatically.
    pub fn can_choose(&self, address: &IpAddr) -> bool {
        self.range.contains(address) && self.can_request(address)
    }

    /// Returns whether the address may be assigned on request. It may be outside of the range: that
    /// keeps static addresses apart from automatic ones.
    pub fn can_request(&self, address: &IpAddr) -> bool {
        let (first, last) = Pool { range: self.subnet, ..*self }.bounds();
        self.subnet.contains(address)
            && (first..=last).contains(&bits(*address))
            && !self.reserved.contains(address)
    }

    fn exhausted(&self) -> Exhausted {
        let size = self.size();
        Exhausted { pool: self.subnet.to_string(), used: size, size }
    }

    /// Returns the first and last usable address of the range, without the subnet's network and
    /// broadcast addresses.
    fn bounds(&self) -> (u128, u128) {
        let usable_first = bits(self.subnet.network()) + 1;
        let usable_last = match self.subnet {
            IpNet::V4(_) => bits(self.subnet.broadcast()) - 1,
            // IPv6 has no broadcast address.
            IpNet::V6(_) => bits(self.subnet.broadcast()),
        };
        (
            bits(self.range.network()).max(usable_first),
            bits(self.range.broadcast()).min(usable_last),
        )
    }

    fn address(&self, bits: u128) -> IpAddr {
        match self.subnet {
            // The bounds lie in an IPv4 subnet, so the value fits 32 bits.
            IpNet::V4(_) => IpAddr::V4(Ipv4Addr::from(bits as u32)),
            IpNet::V6(_) => IpAddr::V6(Ipv6Addr::from(bits)),
        }
    }
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(u32::from(address)),
        IpAddr::V6(address) => u128::from(address),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn a(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn pool<'a>(subnet: &str, reserved: &'a BTreeSet<IpAddr>, cursor: Option<IpAddr>) -> Pool<'a> {
        let subnet = subnet.parse().unwrap();
        Pool { subnet, range: subnet, reserved, cursor }
    }

    #[test]
    fn slash_29_has_five_addresses_besides_the_gateway() {
        let reserved = BTreeSet::from([a("10.0.0.1")]);
        let (mut taken, resting, mut cursor) = (BTreeSet::<IpAddr>::new(), BTreeMap::new(), None);
        for wanted in 2..=6 {
            let is_taken = |address: &IpAddr| taken.contains(address);
            let usage = Use { taken: &is_taken, resting: &resting };
            let got = choose_address(pool("10.0.0.0/29", &reserved, cursor), usage).unwrap();
            assert_eq!(got, a(&format!("10.0.0.{wanted}")));
            taken.insert(got);
            cursor = Some(got);
        }
        let is_taken = |address: &IpAddr| taken.contains(address);
        let usage = Use { taken: &is_taken, resting: &resting };
        let error = choose_address(pool("10.0.0.0/29", &reserved, cursor), usage).unwrap_err();
        assert_eq!(error, Exhausted { pool: "10.0.0.0/29".into(), used: 5, size: 5 });
    }

    #[test]
    fn released_addresses_are_reused_last_and_oldest_first() {
        let reserved = BTreeSet::new();
        let taken = BTreeSet::from([a("10.0.0.1"), a("10.0.0.3")]);
        let resting = BTreeMap::from([(a("10.0.0.2"), 9), (a("10.0.0.4"), 5), (a("10.0.0.6"), 7)]);
        let is_taken = |address: &IpAddr| taken.contains(address);
        let usage = Use { taken: &is_taken, resting: &resting };
        let got = choose_address(pool("10.0.0.0/29", &reserved, Some(a("10.0.0.1"))), usage);
        assert_eq!(got, Ok(a("10.0.0.5")));
        let taken = BTreeSet::from([a("10.0.0.1"), a("10.0.0.3"), a("10.0.0.5")]);
        let is_taken = |address: &IpAddr| taken.contains(address);
        let usage = Use { taken: &is_taken, resting: &resting };
        let got = choose_address(pool("10.0.0.0/29", &reserved, None), usage);
        assert_eq!(got, Ok(a("10.0.0.4")));
    }

    #[test]
    fn addresses_are_chosen_inside_the_range() {
        let reserved = BTreeSet::from([a("10.0.0.129")]);
        let pool = Pool {
            subnet: "10.0.0.0/24".parse().unwrap(),
            range: "10.0.0.128/25".parse().unwrap(),
            reserved: &reserved,
            cursor: None,
        };
        let (taken, resting) = (BTreeSet::<IpAddr>::new(), BTreeMap::new());
        let is_taken = |address: &IpAddr| taken.contains(address);
        let usage = Use { taken: &is_taken, resting: &resting };
        assert_eq!(choose_address(pool, usage), Ok(a("10.0.0.128")));
        assert_eq!(pool.size(), 126);
        assert!(!pool.can_choose(&a("10.0.0.255")));
        assert!(!pool.can_choose(&a("10.0.0.2")));
        assert!(pool.can_request(&a("10.0.0.2")), "on request");
        for never in ["10.0.0.0", "10.0.0.129", "10.0.0.255", "10.0.1.2"] {
            assert!(!pool.can_request(&a(never)), "{never}");
        }
    }

    #[test]
    fn large_ipv6_subnet_is_not_scanned() {
        let reserved = BTreeSet::from([a("fd00::1")]);
        let (taken, resting) = (BTreeSet::from([a("fd00::2")]), BTreeMap::new());
        let is_taken = |address: &IpAddr| taken.contains(address);
        let usage = Use { taken: &is_taken, resting: &resting };
        assert_eq!(choose_address(pool("fd00::/64", &reserved, None), usage), Ok(a("fd00::3")));
    }

    proptest! {
        #[test]
        fn each_address_is_assigned_once(
            length in 24u8..30,
            releases in prop::collection::vec(any::<prop::sample::Index>(), 0..64),
        ) {
            let reserved = BTreeSet::from([a("10.9.0.1")]);
            let subnet = format!("10.9.0.0/{length}");
            let (mut taken, mut resting) = (BTreeSet::new(), BTreeMap::new());
            let (mut cursor, mut clock) = (None, 0);
            let mut releases = releases.into_iter();
            loop {
                let p = pool(&subnet, &reserved, cursor);
                match choose_address(p, Use { taken: &|address| taken.contains(address), resting: &resting }) {
                    Ok(got) => {
                        prop_assert!(p.can_choose(&got));
                        prop_assert!(taken.insert(got), "assigned twice");
                        resting.remove(&got);
                        cursor = Some(got);
                    }
                    Err(error) => {
                        prop_assert_eq!(error.used, p.size());
                        prop_assert_eq!(taken.len() as u128, p.size());
                        let Some(index) = releases.next() else { break };
                        let freed = *index.get(&taken.iter().copied().collect::<Vec<_>>());
                        taken.remove(&freed);
                        clock += 1;
                        resting.insert(freed, clock);
                    }
                }
            }
        }
    }
}
