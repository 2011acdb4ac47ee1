//! Registry hosts: their servers, and which of them are insecure.

use std::{net::IpAddr, time::Duration};

/// Maximum time for the look-up of a name that may be in an insecure range.
const LOOKUP: Duration = Duration::from_secs(5);

/// Returns the server for the host of an image name.
pub(super) fn server(host: &str) -> &str {
    if host == "docker.io" { "registry-1.docker.io" } else { host }
}

/// Removes the port: `host` for `host:port`, `[::1]` for `[::1]:5000`.
pub(super) fn without_port(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        Some((host, _)) if host.contains(':') && !host.ends_with(']') => authority,
        Some((host, port)) if port.bytes().all(|c| c.is_ascii_digit()) => host,
        _ => authority,
    }
}

pub(super) fn address(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[').trim_end_matches(']').parse().ok()
}

pub(super) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || address(host).is_some_and(|ip| ip.is_loopback())
}

/// Whether `authority` may be used without a trusted certificate: loopback addresses, and the
/// entries of `list`, which are `host`, `host:port` or `address/bits`.
pub(super) fn is_insecure(authority: &str, list: &[String]) -> bool {
    let host = without_port(authority);
    let is_named = |entry: &String| {
        let entry = entry.split_once("://").map_or(entry.as_str(), |(_, rest)| rest);
        let entry = entry.trim_end_matches('/');
        entry.eq_ignore_ascii_case(authority) || entry.eq_ignore_ascii_case(host)
    };
    is_loopback(host)
        || list.iter().any(is_named)
        || address(host).is_some_and(|ip| is_in_range(ip, list))
}

fn is_in_range(ip: IpAddr, list: &[String]) -> bool {
    ip.is_loopback() || list.iter().any(|entry| in_network(ip, entry))
}

/// Returns those addresses of a name that are loopback addresses or in the ranges of `list`.
pub(super) async fn insecure_addresses(host: &str, list: &[String]) -> Vec<IpAddr> {
    if address(host).is_some() {
        return Vec::new();
    }
    let found = tokio::time::timeout(LOOKUP, tokio::net::lookup_host((host, 0))).await;
    let found = found.ok().and_then(Result::ok).into_iter().flatten();
    found.map(|address| address.ip()).filter(|ip| is_in_range(*ip, list)).collect()
}

pub(super) fn in_network(ip: IpAddr, network: &str) -> bool {
    let Some((base, bits)) = network.split_once('/') else { return false };
    let (Ok(base), Ok(bits)) = (base.parse::<IpAddr>(), bits.parse::<u32>()) else { return false };
    match (ip, base) {
        (IpAddr::V4(ip), IpAddr::V4(base)) if bits <= 32 => {
            (ip.to_bits() ^ base.to_bits()).leading_zeros() >= bits
        }
        (IpAddr::V6(ip), IpAddr::V6(base)) if bits <= 128 => {
            (ip.to_bits() ^ base.to_bits()).leading_zeros() >= bits
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_listed_hosts_are_insecure() {
        let list = ["reg.example:5000", "http://lab.example/", "10.1.0.0/16", "fd00::/8"]
            .map(String::from);
        for yes in [
            "127.0.0.1:5000",
            "127.8.8.8",
            "[::1]:5000",
            "localhost:1",
            "reg.example:5000",
            "LAB.example:7",
            "lab.example",
            "10.1.2.3:5000",
            "[fd12::1]:443",
        ] {
            assert!(is_insecure(yes, &list), "{yes}");
        }
        for no in
            ["reg.example", "reg.example:5001", "10.2.0.1", "docker.io", "[fe80::1]", "128.0.0.1"]
        {
            assert!(!is_insecure(no, &list), "{no}");
        }
    }
}
