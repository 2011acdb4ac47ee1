//! The kernel parameters that decide what the host forwards and filters, and a record of those that
//! we have changed.
//!
//! The kernel does not show who has set a parameter. The record is in the run directory, so it
//! lasts as long as the values do: until the host reboots.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::{KernelError, sysctl};
use crate::kernel::state::Setting;

/// Parameters that enable forwarding, for IPv4 and IPv6.
pub(crate) const FORWARD: [&str; 2] = ["net/ipv4/ip_forward", "net/ipv6/conf/all/forwarding"];
/// Parameters that pass bridged frames to the firewalls of IPv4 and IPv6.
pub(crate) const BRIDGE_FILTER: [&str; 2] =
    ["net/bridge/bridge-nf-call-iptables", "net/bridge/bridge-nf-call-ip6tables"];
/// Prefixes of the devices of other engines; also in the chain `foreign` of `host.nft`.
const ENGINES: [&str; 10] =
    ["docker", "br-", "podman", "cni", "virbr", "lxcbr", "lxdbr", "incusbr", "cali", "cilium"];

/// State of forwarding in one address family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Forwarding {
    Off,
    /// The host forwarded nothing until we enabled it.
    ByUs,
    #[default]
    ByOthers,
}

/// Returns the state of IPv4 and IPv6 in the calling thread's network namespace.
pub fn observe(run_dir: &Path) -> [Forwarding; 2] {
    FORWARD.map(|path| match file(run_dir, path).exists() {
        true => Forwarding::ByUs,
        false if forwards_nothing(path) => Forwarding::Off,
        false => Forwarding::ByOthers,
    })
}

pub(crate) fn has_disabled_bridge_filter(run_dir: &Path) -> bool {
    BRIDGE_FILTER.iter().any(|path| file(run_dir, path).exists())
}

/// Records that a parameter of the host is about to get this value.
pub(crate) fn record(run_dir: &Path, path: &str, value: &str) -> Result<(), KernelError> {
    let enables = FORWARD.contains(&path) && forwards_nothing(path);
    let disables = BRIDGE_FILTER.contains(&path) && value == "0";
    if !enables && !disables {
        return Ok(());
    }
    let file = file(run_dir, path);
    let written = fs::create_dir_all(run_dir).and_then(|()| fs::write(&file, ""));
    written.map_err(|error| KernelError::io(format!("writing {}", file.display()), &error))
}

/// Restores the recorded parameters, after our tables have been removed. Forwarding stays on if
/// another engine has come to rely on it.
///
/// # Errors
/// Fails if a parameter cannot be written, or its record cannot be removed.
pub fn undo(run_dir: &Path) -> Result<(), KernelError> {
    let is_needed = devices().any(|name| ENGINES.iter().any(|prefix| name.starts_with(prefix)));
    let forward = FORWARD.map(|path| (path, if is_needed { "1" } else { "0" }));
    for (path, value) in forward.into_iter().chain(BRIDGE_FILTER.map(|path| (path, "1"))) {
        let file = file(run_dir, path);
        match fs::remove_file(&file) {
            Ok(()) => sysctl::write(path, &Setting::Is(value.to_owned()))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                return Err(KernelError::io(format!("removing {}", file.display()), &error));
            }
        }
    }
    Ok(())
}

fn file(run_dir: &Path, path: &str) -> PathBuf {
    run_dir.join(format!("changed.{}", path.replace('/', ".")))
}

/// IPv4 forwarding can also be enabled for single devices.
fn forwards_nothing(path: &str) -> bool {
    let is = |path: &str, value: &str| {
        fs::read_to_string(format!("/proc/sys/{path}")).is_ok_and(|text| text.trim() == value)
    };
    let forwards = |device: String| is(&format!("net/ipv4/conf/{device}/forwarding"), "1");
    is(path, "0") && (path != FORWARD[0] || !devices().any(forwards))
}

fn devices() -> impl Iterator<Item = String> {
    let entries = fs::read_dir("/proc/sys/net/ipv4/conf").into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chain_exempts_the_same_engines() {
        let table = include_str!("nft/skeleton/host.nft");
        let names = table.lines().filter_map(|line| line.trim().strip_prefix("iifname \""));
        let exempt: Vec<_> = names.filter_map(|rest| rest.strip_suffix("*\" accept")).collect();
        assert_eq!(exempt, ENGINES);
    }
}
