//! The kernel parameters that decide what the host forwards and filters, and a record of those that
//! we have changed.
//!
//! The kernel does not show who has set a parameter. The record is in the run directory, so it
//! lasts as long as the values do: until the host reboots.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::{KernelError, sysctl};
use crate::kernel::state::{Family, Objects, put, setting};

/// Parameters that enable forwarding, for IPv4 and IPv6.
pub(crate) const FORWARD: [&str; 2] = ["net/ipv4/ip_forward", "net/ipv6/conf/all/forwarding"];
/// Parameters that pass bridged frames to the firewalls of IPv4 and IPv6.
pub(crate) const BRIDGE_FILTER: [&str; 2] =
    ["net/bridge/bridge-nf-call-iptables", "net/bridge/bridge-nf-call-ip6tables"];
/// The kernel sets this parameter to the opposite of each new value of `ip_forward`.
const REDIRECTS: &str = "net/ipv4/conf/all/accept_redirects";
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

/// Shows IPv6 forwarding as unfinished if `accept_ra` has returned to the value that we had replaced, as
/// by `sysctl -p`. The next write of the parameter then repairs that.
pub(crate) fn observe_advertisements(
    run_dir: &Path,
    wanted: &BTreeSet<String>,
    objects: &mut Objects,
) {
    let path = FORWARD[Family::V6 as usize];
    let record = fs::read_to_string(file(run_dir, path)).unwrap_or_default();
    let mut replaced = record.lines().filter_map(|line| line.split_once(' '));
    if wanted.contains(path) && replaced.any(|(own, _)| sysctl::read(own).as_deref() == Some("1")) {
        put(objects, setting(path, "ignores advertisements"));
    }
}

pub(crate) fn has_disabled_bridge_filter(run_dir: &Path) -> [bool; 2] {
    BRIDGE_FILTER.map(|path| file(run_dir, path).exists())
}

/// Returns whether the host has a device of another engine, which may rely on forwarding. Our own
/// bridges have names like Docker's, which also has `docker0`.
pub(crate) fn has_other_engine() -> bool {
    let is_theirs = |name: &str| ENGINES.iter().any(|prefix| name.starts_with(prefix));
    devices().any(|name| is_theirs(&name) && !name.starts_with("br-"))
}

/// Records that we are about to enable forwarding, and the parameters that change with it.
pub(crate) fn claim(run_dir: &Path, family: Family) -> Result<(), KernelError> {
    let paths = match family {
        Family::V4 => vec![REDIRECTS.to_owned()],
        Family::V6 => sysctl::advertisement_listeners(),
    };
    let line = |path: &String| Some(format!("{path} {}\n", sysctl::read(path)?));
    let record: String = paths.iter().filter_map(line).collect();
    create(&file(run_dir, FORWARD[family as usize]), &record)
}

/// Disables forwarding again, unless another engine has come to rely on it.
pub(crate) fn release(run_dir: &Path, family: Family) -> Result<(), KernelError> {
    let path = FORWARD[family as usize];
    let file = file(run_dir, path);
    if !has_other_engine() {
        sysctl::write(path, "0")?;
        let record = fs::read_to_string(&file).unwrap_or_default();
        for (path, value) in record.lines().filter_map(|line| line.split_once(' ')) {
            // The parameter's device may be gone.
            if Path::new("/proc/sys").join(path).exists() {
                sysctl::write(path, value)?;
            }
        }
    }
    remove(&file).map(drop)
}

/// Records it if a parameter is about to take bridged frames away from other firewalls. Once it is
/// restored, its value is the administrator's again.
pub(crate) fn note(run_dir: &Path, path: &str, value: &str) -> Result<(), KernelError> {
    match (BRIDGE_FILTER.contains(&path), value) {
        (true, "0") => create(&file(run_dir, path), ""),
        (true, _) => remove(&file(run_dir, path)).map(drop),
        (false, _) => Ok(()),
    }
}

/// Passes bridged frames to other firewalls again, if we have changed that.
pub fn restore_bridge_filter(run_dir: &Path) -> Result<(), KernelError> {
    for path in BRIDGE_FILTER {
        if remove(&file(run_dir, path))? {
            sysctl::write(path, "1")?;
        }
    }
    Ok(())
}

fn create(file: &Path, text: &str) -> Result<(), KernelError> {
    fs::write(file, text).map_err(|it| KernelError::io(format!("writing {}", file.display()), &it))
}

/// Removes a record, and returns whether it existed.
fn remove(file: &Path) -> Result<bool, KernelError> {
    match fs::remove_file(file) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(KernelError::io(format!("removing {}", file.display()), &error)),
    }
}

fn file(run_dir: &Path, path: &str) -> PathBuf {
    run_dir.join(format!("changed.{}", path.replace('/', ".")))
}

/// IPv4 forwarding can also be enabled for single devices.
fn forwards_nothing(path: &str) -> bool {
    let is = |path: &str, value: &str| sysctl::read(path).as_deref() == Some(value);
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
