//! Kernel parameters below /proc/sys/net, which belong to the calling thread's network namespace.

use std::collections::BTreeSet;
use std::fs;

use super::KernelError;
use crate::kernel::state::{Objects, put, setting};

/// Returns the value of a parameter, unless it is missing.
pub(crate) fn read(path: &str) -> Option<String> {
    let text = fs::read_to_string(format!("/proc/sys/{path}")).ok()?;
    Some(text.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Adds those of the parameters that exist.
pub(crate) fn observe(paths: &BTreeSet<String>, objects: &mut Objects) {
    let found = paths.iter().filter_map(|path| Some(setting(path, &read(path)?)));
    found.for_each(|object| put(objects, object));
}

pub(crate) fn write(path: &str, value: &str) -> Result<(), KernelError> {
    if path == "net/ipv6/conf/all/forwarding" && value == "1" {
        keep_router_advertisements();
    }
    fs::write(format!("/proc/sys/{path}"), value)
        .map_err(|error| KernelError::io(format!("writing /proc/sys/{path}"), &error))
}

/// Keeps the host accepting router advertisements. Otherwise a host that begins to forward IPv6
/// ignores them, and loses a default route that it learned from them. The value 2 says "also when
/// forwarding" (Documentation/networking/ip-sysctl.rst).
fn keep_router_advertisements() {
    for path in advertisement_listeners() {
        if let Err(error) = fs::write(format!("/proc/sys/{path}"), "2") {
            tracing::warn!(%path, %error, "failed to keep accepting router advertisements");
        }
    }
}

/// Returns the parameters `accept_ra` that accept router advertisements only without forwarding.
pub(crate) fn advertisement_listeners() -> Vec<String> {
    let links = fs::read_dir("/proc/sys/net/ipv6/conf").into_iter().flatten().flatten();
    let path =
        |link: fs::DirEntry| format!("net/ipv6/conf/{}/accept_ra", link.file_name().display());
    links.map(path).filter(|path| read(path).as_deref() == Some("1")).collect()
}

/// Returns whether the legacy `iptables` (without nftables) has a filter table here, which sees
/// forwarded packets.
pub(crate) fn legacy_iptables() -> bool {
    let loaded = |path: &str| {
        fs::read_to_string(path).is_ok_and(|text| text.lines().any(|line| line == "filter"))
    };
    loaded("/proc/thread-self/net/ip_tables_names")
        || loaded("/proc/thread-self/net/ip6_tables_names")
}

/// Returns whether this kernel supports IPv6.
pub(crate) fn has_ipv6() -> bool {
    fs::exists("/proc/sys/net/ipv6/conf").unwrap_or(false)
}

/// Returns the end of the group IDs from 0 in this user namespace; `None` if it has all of them.
pub(crate) fn last_group() -> Option<i32> {
    let map = fs::read_to_string("/proc/self/gid_map").ok()?;
    map.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["0", _, count] => Some(count.parse::<i32>().ok()? - 1),
        _ => None,
    })
}
