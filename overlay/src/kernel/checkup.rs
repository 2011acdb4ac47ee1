//! Checks what a host's kernel supports and the state of our objects in it, for diagnostics.
//! Nothing is changed: trials run in a network namespace that is removed with its thread.

pub(super) mod available;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::firewall::{self, Chain, Hook};
use super::netns::in_new_namespace;
use super::nft::{family, ruleset, skeleton};
use super::route::link;
use super::socket::Socket;
use super::{KernelError, wireguard};
use crate::kernel::state::{Integrity, Link, LinkKind, Table};
use crate::mtu;
use crate::names::VXLAN_PORT;

/// Kernel feature that Weft needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    Bridge,
    /// Pairs of virtual Ethernet devices.
    Veth,
    Vxlan,
    /// nftables, with every expression that our rules use.
    Nftables,
}

impl Feature {
    pub fn word(self) -> &'static str {
        match self {
            Self::Bridge => "bridge",
            Self::Veth => "veth",
            Self::Vxlan => "vxlan",
            Self::Nftables => "nftables",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checkup {
    /// Missing features, with the reason.
    pub missing: BTreeMap<Feature, KernelError>,
    /// State of each of our tables in the host; `None` if the table does not exist.
    pub tables: BTreeMap<Table, Option<Integrity>>,
    pub bridges: Vec<String>,
    /// Chains of other firewalls on the forward hook.
    pub forward: Vec<Chain>,
    /// Chains of other firewalls on the input hook.
    pub input: Vec<Chain>,
}

/// Returns the number of packets that policies have dropped on this host.
pub fn policy_drops() -> Result<u64, KernelError> {
    let mut socket = Socket::open(libc::NETLINK_NETFILTER)?;
    let of = |table| {
        Ok(ruleset::counters(&mut socket, family(table))?.remove("policy-denied").unwrap_or(0))
    };
    [Table::Bridge, Table::Host].map(of).into_iter().sum()
}

/// Checks the calling thread's network namespace. Blocks for a few hundred milliseconds.
pub fn checkup() -> Result<Checkup, KernelError> {
    let mut found = Checkup::default();
    let stub = LinkKind::Stub { peer: "peer".to_owned() };
    let vxlan = LinkKind::Vxlan { vni: 1, local: Ipv4Addr::LOCALHOST.into(), port: VXLAN_PORT };
    let tries =
        [(Feature::Bridge, LinkKind::Bridge), (Feature::Veth, stub), (Feature::Vxlan, vxlan)];
    for (feature, kind) in tries {
        if let Err(error) = in_new_namespace(move || make(kind, feature)) {
            found.missing.insert(feature, error);
        }
    }
    let mut route = Socket::open(libc::NETLINK_ROUTE)?;
    let links = link::dump(&mut route)?;
    found.bridges =
        links.iter().filter(|link| link.is_our_bridge()).map(|l| l.name.clone()).collect();
    let mut netfilter = Socket::open(libc::NETLINK_NETFILTER)?;
    match skeleton::load() {
        Ok(skeletons) => {
            for table in [Table::Host, Table::Bridge] {
                let there = ruleset::dump(&mut netfilter, family(table))?;
                let there = there.filter(|there| !there.has_only_user_chain());
                let intact = |there: &_| {
                    skeletons.get(&table).is_some_and(|own| own.listed.is_contained_in(there))
                };
                let state = there.map(|there| match intact(&there) {
                    true => Integrity::Intact,
                    false => Integrity::Damaged,
                });
                found.tables.insert(table, state);
            }
            found.forward = firewall::chains(Hook::Forward)?;
            found.input = firewall::chains(Hook::Input)?;
        }
        Err(error) => {
            found.missing.insert(Feature::Nftables, error);
        }
    }
    Ok(found)
}

fn make(kind: LinkKind, feature: Feature) -> Result<(), KernelError> {
    let link = Link { mtu: mtu::ETHERNET, ..Link::bare(kind) };
    let create = link::create("try", &link).ok_or_else(|| wireguard::refusal(libc::EINVAL))?;
    let answer = Socket::open(libc::NETLINK_ROUTE)?.answer("rtnetlink", create)?;
    let missing = |what, option| KernelError::Missing { what, option };
    let refused = |errno| match (errno, feature) {
        (libc::EOPNOTSUPP, Feature::Bridge) => missing("bridges", "CONFIG_BRIDGE"),
        (libc::EOPNOTSUPP, Feature::Veth) => missing("veth devices", "CONFIG_VETH"),
        (libc::EOPNOTSUPP, Feature::Vxlan) => missing("VXLAN", "CONFIG_VXLAN"),
        _ => KernelError::errno(format!("creating a device ({})", feature.word()), errno),
    };
    answer.map_err(refused)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `nft` in the calling thread's namespace.
    fn nft(rules: &str) {
        let done = std::process::Command::new("nft").arg(rules).status().unwrap();
        assert!(done.success(), "{rules}");
    }

    #[test]
    fn dropping_forward_chain_is_reported_until_it_accepts_our_packets() {
        let looked = in_new_namespace(|| {
            nft(
                "add table inet other; add chain inet other f { type filter hook forward priority 0; \
                 policy drop; }",
            );
            assert!(checkup()?.forward[0].refuses);
            let mark = crate::names::PASSED_MARK;
            nft(&format!("insert rule inet other f meta mark & {mark} == {mark} accept"));
            assert!(!checkup()?.forward[0].refuses);
            Ok(())
        });
        assert_eq!(looked, Ok(()));
    }

    #[test]
    fn kernel_has_all_features_that_tests_need() {
        let found = checkup().expect("the right to open netlink sockets");
        assert_eq!(found.missing, BTreeMap::new());
        assert_eq!(found.tables.len(), 2);
    }
}
