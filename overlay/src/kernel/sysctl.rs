//! Kernel parameters below /proc/sys/net, which belong to the calling thread's network namespace.

use std::collections::BTreeSet;
use std::fs;

use super::KernelError;
use crate::kernel::state::{Object, Setting};

/// Reads parameters, and skips missing ones.
pub(crate) fn read<'a>(paths: impl IntoIterator<Item = &'a String>) -> Vec<Object> {
    let value = |path: &String| {
        let text = fs::read_to_string(format!("/proc/sys/{path}")).ok()?;
        let blanks: Vec<&str> = text.split_whitespace().collect();
        Some(Object::Sysctl(path.clone(), Setting::Is(blanks.join(" "))))
    };
    paths.into_iter().collect::<BTreeSet<_>>().into_iter().filter_map(value).collect()
}

pub(crate) fn write(path: &str, setting: &Setting) -> Result<(), KernelError> {
    if path == "net/ipv6/conf/all/forwarding" && setting.text() == "1" {
        keep_router_advertisements();
    }
    fs::write(format!("/proc/sys/{path}"), setting.text())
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
    let listens = |path: &String| {
        fs::read_to_string(format!("/proc/sys/{path}")).is_ok_and(|text| text.trim() == "1")
    };
    links
        .map(|link| format!("net/ipv6/conf/{}/accept_ra", link.file_name().to_string_lossy()))
        .filter(listens)
        .collect()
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
