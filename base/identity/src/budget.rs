//! Limits for the connections of one source, so that a single host cannot use up the share of
//! others.
//!
//! Connections are counted by authentication level. An unprivileged process on a node can open
//! connections from the address of the node, and strangers can use many addresses; neither may lock
//! out clients with a certificate. Those are counted by their names, too, because all nodes of an
//! office have one address.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use parking_lot::Mutex;

/// Prefix length that an IPv6 customer commonly controls (RFC 6177): its addresses are one source.
const IPV6_SOURCE_BITS: u32 = 64;

/// Counts connections by authentication level and source. Clones share the counts.
#[derive(Debug, Clone)]
pub struct Budget {
    shares: Shares,
    counts: Arc<Mutex<Counts>>,
}

/// Maximum numbers of connections. The total number of handshakes is not limited here: they have a
/// timeout, and the accept loop limits how many it starts.
#[derive(Debug, Clone, Copy)]
pub struct Shares {
    /// Per source and name in the certificate, in each authentication level.
    pub per_source: usize,
    /// Total without a certificate.
    pub anonymous: usize,
    /// Total with a certificate.
    pub proven: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AuthLevel {
    Handshaking,
    /// Established without a certificate.
    Anonymous,
    /// Established with a certificate of the cluster.
    Proven,
}

#[derive(Debug, Default)]
struct Counts {
    totals: BTreeMap<AuthLevel, usize>,
    by_key: BTreeMap<Key, usize>,
}

/// Level, source, and the name in the certificate, if there is one.
type Key = (AuthLevel, IpAddr, String);

/// Permission for one connection, returned when dropped.
#[derive(Debug)]
pub struct Permit {
    key: Key,
    budget: Budget,
}

impl Budget {
    pub fn new(shares: Shares) -> Self {
        Self { shares, counts: Arc::default() }
    }

    /// Returns a permit for a handshake; `None` if the source has reached its limit.
    pub fn admit(&self, from: IpAddr) -> Option<Permit> {
        let key = (AuthLevel::Handshaking, source(from), String::new());
        self.counts.lock().take(&key, &self.shares).then(|| Permit { key, budget: self.clone() })
    }
}

impl Permit {
    /// Moves the connection to another authentication level; `None`, which closes it, if that has
    /// reached its limit.
    pub fn settle(mut self, level: AuthLevel, holder: &str) -> Option<Self> {
        let key = (level, self.key.1, holder.to_owned());
        {
            let mut counts = self.budget.counts.lock();
            if !counts.take(&key, &self.budget.shares) {
                return None;
            }
            counts.release(&self.key);
        }
        self.key = key;
        Some(self)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.budget.counts.lock().release(&self.key);
    }
}

impl Counts {
    fn take(&mut self, key: &Key, shares: &Shares) -> bool {
        let most = match key.0 {
            AuthLevel::Handshaking => usize::MAX,
            AuthLevel::Anonymous => shares.anonymous,
            AuthLevel::Proven => shares.proven,
        };
        let total = self.totals.entry(key.0).or_default();
        let count = self.by_key.get(key).copied().unwrap_or(0);
        if *total >= most || count >= shares.per_source {
            return false;
        }
        *total += 1;
        self.by_key.insert(key.clone(), count + 1);
        true
    }

    /// Removes a source with its last connection, so that the table is never larger than the number
    /// of connections.
    fn release(&mut self, key: &Key) {
        if let Entry::Occupied(mut count) = self.by_key.entry(key.clone()) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        if let Some(total) = self.totals.get_mut(&key.0) {
            *total -= 1;
        }
    }
}

/// Returns the source of an address: an IPv4 address itself, or the /64 of an IPv6 address.
pub fn source(from: IpAddr) -> IpAddr {
    match from.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => {
            let host_bits = 128 - IPV6_SOURCE_BITS;
            Ipv6Addr::from_bits(address.to_bits() >> host_bits << host_bits).into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn budget(per_source: usize, anonymous: usize, proven: usize) -> Budget {
        Budget::new(Shares { per_source, anonymous, proven })
    }

    #[test]
    fn source_cannot_use_the_share_of_another() {
        let budget = budget(2, 9, 9);
        let held: Vec<_> = (0..2).filter_map(|_| budget.admit(ip("10.0.0.1"))).collect();
        assert_eq!(held.len(), 2);
        assert!(budget.admit(ip("10.0.0.1")).is_none());
        assert!(budget.admit(ip("::ffff:10.0.0.1")).is_none(), "the same host, mapped");
        assert!(budget.admit(ip("10.0.0.2")).is_some());
        drop(held);
        assert!(budget.admit(ip("10.0.0.1")).is_some());
        assert!(
            budget.counts.lock().by_key.is_empty(),
            "sources without connections are forgotten"
        );
        assert!(budget.counts.lock().totals.values().all(|total| *total == 0));
    }

    #[test]
    fn anonymous_connections_do_not_lock_out_members() {
        let budget = budget(9, 2, 1);
        let settle = |host: u8, level| {
            budget.admit(ip(&format!("10.0.0.{host}"))).and_then(|permit| permit.settle(level, ""))
        };
        let _strangers = [1, 2].map(|host| settle(host, AuthLevel::Anonymous).unwrap());
        assert!(settle(3, AuthLevel::Anonymous).is_none());
        let member = settle(4, AuthLevel::Proven).unwrap();
        assert!(settle(5, AuthLevel::Proven).is_none());
        drop(member);
        assert!(settle(5, AuthLevel::Proven).is_some());
    }

    #[test]
    fn authentication_levels_are_counted_separately() {
        let budget = budget(1, 9, 9);
        let admit = || budget.admit(ip("10.0.0.1"));
        let _proven = admit().unwrap().settle(AuthLevel::Proven, "a").unwrap();
        let _anonymous = admit().unwrap().settle(AuthLevel::Anonymous, "").unwrap();
        let handshake = admit().unwrap();
        assert!(admit().is_none());
        assert!(handshake.settle(AuthLevel::Proven, "a").is_none());
        assert!(admit().is_some(), "a refused connection gives back what it had");
    }

    #[test]
    fn nodes_behind_one_address_have_a_share_each() {
        let budget = budget(1, 9, 9);
        let settle = |name| budget.admit(ip("10.0.0.1"))?.settle(AuthLevel::Proven, name);
        let _held = ["a", "b", "c"].map(|name| settle(name).unwrap());
        assert!(settle("b").is_none());
    }

    #[test]
    fn ipv6_addresses_of_a_64_are_one_source() {
        let budget = budget(1, 9, 9);
        let _held = budget.admit(ip("2001:db8::1")).unwrap();
        assert!(budget.admit(ip("2001:db8::ffff:2")).is_none());
        assert!(budget.admit(ip("2001:db8:0:1::1")).is_some());
    }
}
