//! Parsers of input from shims, containers and the kernel, for the fuzzer and the replay of its
//! findings.

use std::net::IpAddr;

use weft_worker_runtime::LogRecord;

use crate::host::netns::RouteOwner;

pub use crate::attach::guest::dhcp_replies;
pub use weft_worker_runtime::fuzzing::*;

/// Parses the kernel's route tables for IPv4 and IPv6, and its memory information. Returns the
/// number of used prefixes, the owner of the default routes, and the memory in bytes.
pub fn kernel_tables(four: &str, six: &str, memory: &str) -> (usize, RouteOwner, u64) {
    let used =
        crate::host::facts::routes(four).into_iter().chain(crate::host::facts::routes_v6(six));
    let mut count = 0;
    for (net, by) in used {
        assert_eq!(net, net.trunc(), "{by}");
        assert!(net.prefix_len() > 0, "default route: {by}");
        count += 1;
    }
    (count, crate::host::netns::way_out(four, six), crate::host::facts::memory(memory))
}

/// Whether a name is valid for an interface in an external namespace.
pub fn is_interface_name(name: &str) -> bool {
    crate::host::netns::check_ifname(name).is_ok()
}

pub fn key(bytes: &[u8]) -> Option<[u8; 32]> {
    crate::agent::keys::parse_key(bytes).map(|key| key.0)
}

/// Checks that the records of a log are not longer than its bytes.
pub fn check_records(records: &[LogRecord], bytes: usize) {
    let total: usize = records.iter().map(|record| record.data.len()).sum();
    assert!(total <= bytes, "{total} bytes out of {bytes}");
}

/// Parses a published port in the shim's format: protocol, listening address, target address, and
/// the port formatted again.
pub fn published(words: &str) -> Option<(String, IpAddr, IpAddr, String)> {
    let (port, again) = host_port(words)?;
    Some((port.protocol.to_string(), port.listen.ip(), port.target.ip(), again))
}
