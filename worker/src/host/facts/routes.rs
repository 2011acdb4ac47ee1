//! Prefixes that this host uses outside of Weft's networks.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, Ipv6Addr},
};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use weft_ipam::route::{covers_private_range, is_default_route, is_private};

use super::{FactError, ip, links::is_of_cluster, text};
use crate::host::resolv_conf::HostConf;

/// Maximum number of prefixes in a report, which managers of every version accept.
const REPORTED_MAX: usize = 1_024;
/// Prefix lengths of IPv4 and IPv6 that a longer report is successively shortened to.
const SHORTENED: [(u8, u8); 4] = [(24, 64), (20, 56), (16, 48), (16, 32)];

/// Flag of a reject route (`RTF_REJECT`), such as those that isolate Weft's networks.
const REJECT: u32 = 0x200;

/// Prefixes with a description of their user: `the route of this host by eth0`.
pub type Prefixes = BTreeMap<IpNet, String>;

/// Prefixes that this host's routes and DNS servers use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Used {
    /// Prefixes that new networks must not overlap. Default routes are left out.
    pub taken: Prefixes,
    /// Routes for a whole private address range, as used by company VPNs. They do not show which
    /// addresses are in use, so networks avoid them only while other prefixes are free.
    pub wide: Prefixes,
}

impl Used {
    fn new(routes: Prefixes, connected: &BTreeSet<IpNet>) -> Self {
        let (wide, taken) = routes
            .into_iter()
            .filter(|(net, _)| !is_default_route(*net))
            .partition(|(net, _)| covers_private_range(*net) && !connected.contains(net));
        Self { taken, wide }
    }
}

/// Reads the prefixes in the calling thread's network namespace.
pub fn used() -> Result<Used, FactError> {
    let mut routes = routes(&text("/proc/thread-self/net/route")?);
    // The file is missing without IPv6.
    routes.extend(routes_v6(&text("/proc/thread-self/net/ipv6_route").unwrap_or_default()));
    let mut used = Used::new(routes, &connected());
    for server in HostConf::read().servers() {
        if !server.ip().is_loopback() {
            let server = IpNet::from(server.ip());
            used.taken.entry(server).or_insert_with(|| "a DNS server of this host".to_owned());
        }
    }
    Ok(used)
}

/// Returns the prefixes of this host's own addresses.
fn connected() -> BTreeSet<IpNet> {
    let addresses = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let prefixes = addresses.filter_map(|entry| {
        Some(IpNet::with_netmask(ip(entry.address?)?, ip(entry.netmask?)?).ok()?.trunc())
    });
    prefixes.collect()
}

/// Whether a route with these flags, in hex, is not a reject route.
fn is_usable(flags: &str) -> bool {
    u32::from_str_radix(flags, 16).is_ok_and(|flags| flags & REJECT == 0)
}

/// Describes the user of a prefix that is routed to this link.
pub(crate) fn by_route(link: &str) -> String {
    format!("the route of this host by {link}")
}

/// Parses `/proc/net/route`: the link comes first, then destination and mask (the third last
/// number), as hex of the bytes in memory.
pub(crate) fn routes(table: &str) -> Prefixes {
    table
        .lines()
        .skip(1)
        .filter_map(|line| {
            let fields: Vec<_> = line.split_whitespace().collect();
            let (link, destination, mask) = (fields.first()?, fields.get(1)?, fields.get(7)?);
            let address = |hex: &str| {
                u32::from_str_radix(hex, 16).ok().map(|bits| Ipv4Addr::from(bits.to_ne_bytes()))
            };
            let net = Ipv4Net::with_netmask(address(destination)?, address(mask)?).ok()?;
            let counts = net.prefix_len() > 0 && !is_of_cluster(link) && is_usable(fields[3]);
            counts.then(|| (IpNet::V4(net.trunc()), by_route(link)))
        })
        .collect()
}

/// Parses `/proc/net/ipv6_route`: destination and prefix length in hex come first, the link last.
pub(crate) fn routes_v6(table: &str) -> Prefixes {
    table
        .lines()
        .filter_map(|line| {
            let fields: Vec<_> = line.split_whitespace().collect();
            let (destination, length, link) = (fields.first()?, fields.get(1)?, fields.last()?);
            let address = Ipv6Addr::from(u128::from_str_radix(destination, 16).ok()?);
            let length = u8::from_str_radix(length, 16).ok()?;
            let net = Ipv6Net::new(address, length).ok()?.trunc();
            let special = length == 0
                || address.is_loopback()
                || address.is_multicast()
                || address.is_unicast_link_local();
            let counts = !special && !is_of_cluster(link) && is_usable(fields.get(8)?);
            counts.then(|| (IpNet::V6(net), by_route(link)))
        })
        .collect()
}

/// Returns the prefixes that a node reports to the managers. A router may have more than a report
/// can hold: public prefixes are then left out, and neighbouring ones merged.
pub fn reported(taken: impl IntoIterator<Item = IpNet>) -> BTreeSet<IpNet> {
    let mut reported: BTreeSet<IpNet> = taken.into_iter().collect();
    if reported.len() <= REPORTED_MAX {
        return reported;
    }
    let all = reported.len();
    reported.retain(|net| is_private(*net));
    for (v4, v6) in SHORTENED {
        if reported.len() > REPORTED_MAX {
            let longest = |net: &IpNet| if net.addr().is_ipv4() { v4 } else { v6 };
            reported = reported.iter().map(|net| shortened(*net, longest(net))).collect();
        }
    }
    let reported: BTreeSet<_> = reported.into_iter().take(REPORTED_MAX).collect();
    static LOGGED: std::sync::Once = std::sync::Once::new();
    LOGGED.call_once(|| {
        tracing::warn!(
            prefixes = all,
            reported = reported.len(),
            "too many routes, reporting a summary"
        );
    });
    reported
}

fn shortened(net: IpNet, longest: u8) -> IpNet {
    let length = net.prefix_len().min(longest);
    IpNet::new(net.addr(), length).map_or(net, |net| net.trunc())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn n(text: &str) -> IpNet {
        text.parse().unwrap()
    }

    fn all(nets: &[&str]) -> BTreeSet<IpNet> {
        nets.iter().map(|net| n(net)).collect()
    }

    #[test]
    fn routes_are_parsed_without_those_of_weft() {
        let v4 = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
                  eth0\t00000000\tFE00630A\t0003\t0\t0\t0\t00000000\t0\t0\t0\n\
                  eth0\t0000630A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n\
                  wb010000\t0000000A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n\
                  *\t0000010A\t00000000\t0201\t0\t0\t0\t00FFFFFF\t0\t0\t0\n";
        let by = |prefix: &str| BTreeMap::from([(n(prefix), by_route("eth0"))]);
        assert_eq!(routes(v4), by("10.99.0.0/24"));
        let v6 = "fd000000000000010000000000000000 40 00000000000000000000000000000000 00 \
                  00000000000000000000000000000000 00000100 00000001 00000000 00000001     eth0\n\
                  fe800000000000000000000000000000 40 00000000000000000000000000000000 00 \
                  00000000000000000000000000000000 00000100 00000001 00000000 00000001     eth0\n\
                  fd020000000000000000000000000000 40 00000000000000000000000000000000 00 \
                  00000000000000000000000000000000 00000400 00000001 00000000 00200200       lo\n";
        assert_eq!(routes_v6(v6), by("fd00:0:0:1::/64"));
    }

    #[test]
    fn wide_vpn_routes_do_not_block_prefixes() {
        let vpn = ["0.0.0.0/1", "128.0.0.0/1", "64.0.0.0/2", "2000::/3", "8000::/1", "fc00::/7"];
        let company = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"];
        let specific = ["10.99.0.0/24", "172.17.0.0/16", "fd00:1::/64"];
        let routes = vpn.iter().chain(&company).chain(&specific);
        let routes: Prefixes = routes.map(|net| (n(net), by_route("tun0"))).collect();
        let used = |connected: &[&str]| {
            let used = Used::new(routes.clone(), &all(connected));
            (used.taken.into_keys().collect::<BTreeSet<_>>(), used.wide.into_keys().collect())
        };
        assert_eq!(used(&["10.99.0.0/24"]), (all(&specific), all(&company)));
        // A host with an address in the range shares the segment with other hosts.
        let (taken, wide): (_, BTreeSet<IpNet>) = used(&["10.0.0.0/8"]);
        assert!(taken.contains(&n("10.0.0.0/8")) && wide == all(&company[1..]));
    }

    #[test]
    fn a_router_reports_a_summary() {
        let few = all(&["10.99.0.0/24", "192.0.2.0/24"]);
        assert_eq!(reported(few.clone()), few);
        // Peers of a VPN server, customers of a provider, and public prefixes.
        let peers =
            (0..5_000_u32).map(|i| IpNet::from(std::net::IpAddr::V4((0x0a08_0000 + i).into())));
        let internet = (0..5_000_u32)
            .map(|i| IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::from(0x0b00_0000 + (i << 8)), 24)));
        let customers = (0..5_000_u128)
            .map(|i| IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::from((0xfd << 120) + (i << 64)), 64)));
        let found = reported(peers.chain(internet).chain(customers).chain(few));
        assert!(found.len() <= REPORTED_MAX, "{}", found.len());
        for private in ["10.8.0.7/32", "10.8.19.135/32", "10.99.0.0/24", "fd00:0:0:7::/64"] {
            assert!(found.iter().any(|net| net.contains(&n(private))), "{private}: {found:?}");
        }
        assert!(!found.iter().any(|net| net.contains(&n("10.9.0.0/24"))), "{found:?}");
    }
}
