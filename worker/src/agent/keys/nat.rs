//! Detection of NAT between this node and the others.

use std::net::IpAddr;

/// Whether an address at which this node is seen is not its own. Returns `None` if the kernel does
/// not list the addresses.
pub(crate) fn is_translated(seen_from: IpAddr) -> Option<bool> {
    let list = nix::ifaddrs::getifaddrs().ok()?;
    let own = list.filter_map(|entry| crate::host::facts::ip(entry.address?));
    let mut own = own.chain(seen_from.is_loopback().then_some(seen_from));
    Some(!own.any(|address| address == seen_from))
}
