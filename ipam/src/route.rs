//! Classifies host routes: which of them mean that addresses are in use.

use ipnet::{IpNet, Ipv4Net};

use crate::overlaps;

/// Largest blocks that are ever assigned: a shorter prefix is part of the default route.
const LARGEST_V4: u8 = 8;
const LARGEST_V6: u8 = 16;

/// Private ranges: RFC 1918 and RFC 6598.
const PRIVATE: [(std::net::Ipv4Addr, u8); 4] = [
    (std::net::Ipv4Addr::new(10, 0, 0, 0), 8),
    (std::net::Ipv4Addr::new(172, 16, 0, 0), 12),
    (std::net::Ipv4Addr::new(192, 168, 0, 0), 16),
    (std::net::Ipv4Addr::new(100, 64, 0, 0), 10),
];

/// Returns whether a route to this prefix is the default route or a part of it. VPN clients add it
/// in halves (`0.0.0.0/1` and `128.0.0.0/1`) or quarters, so that their route is more specific.
pub fn is_default_route(net: IpNet) -> bool {
    let largest = if net.addr().is_ipv4() { LARGEST_V4 } else { LARGEST_V6 };
    net.prefix_len() < largest
}

/// Returns whether the prefix covers a whole range of private addresses, as the routes of company
/// VPNs do. Such a route does not tell which of the addresses are in use.
pub fn covers_private_range(net: IpNet) -> bool {
    private().any(|range| net.contains(&range))
}

/// Returns whether the prefix contains private addresses, including IPv6 unique local ones (RFC
/// 4193).
pub fn is_private(net: IpNet) -> bool {
    match net {
        IpNet::V4(_) => private().any(|range| overlaps(range, net)),
        IpNet::V6(net) => net.addr().is_unique_local(),
    }
}

fn private() -> impl Iterator<Item = IpNet> {
    PRIVATE.into_iter().map(|(address, length)| IpNet::V4(Ipv4Net::new_assert(address, length)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn n(text: &str) -> IpNet {
        text.parse().unwrap()
    }

    #[test]
    fn parts_of_the_default_route_count_as_default() {
        for part in ["0.0.0.0/0", "0.0.0.0/1", "128.0.0.0/1", "64.0.0.0/2", "160.0.0.0/5"] {
            assert!(is_default_route(n(part)), "{part}");
        }
        for part in ["::/0", "::/1", "8000::/1", "4000::/2", "2000::/3", "fc00::/7"] {
            assert!(is_default_route(n(part)), "{part}");
        }
        for net in ["10.0.0.0/8", "172.16.0.0/12", "10.8.0.1/32", "2001:db8::/32", "fd00:1::/48"] {
            assert!(!is_default_route(n(net)), "{net}");
        }
    }

    #[test]
    fn whole_private_ranges_are_told_from_their_parts() {
        for range in ["10.0.0.0/8", "172.16.0.0/12", "172.0.0.0/8", "192.168.0.0/16"] {
            assert!(covers_private_range(n(range)) && is_private(n(range)), "{range}");
        }
        for part in ["10.0.0.0/9", "172.17.0.0/16", "fd00:1::/48"] {
            assert!(!covers_private_range(n(part)) && is_private(n(part)), "{part}");
        }
        for public in ["192.0.2.0/24", "2001:db8::/32", "172.32.0.0/11"] {
            assert!(!covers_private_range(n(public)) && !is_private(n(public)), "{public}");
        }
    }
}
