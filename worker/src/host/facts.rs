//! Facts about this host that the node reports to the managers.

mod changes;
mod links;
mod routes;

use std::{collections::BTreeSet, fs, io, path::Path};

use ipnet::IpNet;

pub use changes::address_change;
pub(crate) use links::ip;
pub use links::{addresses, is_guest_bridge, machine};
pub use routes::{Used, used};
pub(crate) use routes::{by_route, routes, routes_v6};

#[derive(Debug, thiserror::Error)]
#[error("cannot read {path}")]
pub struct FactError {
    pub path: &'static str,
    #[source]
    pub source: io::Error,
}

/// Properties of the host for the scheduler and IPAM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// Host name, converted to a valid node name.
    pub hostname: String,
    /// CPU capacity; 1e9 is one CPU.
    pub nano_cpus: u64,
    /// Memory in bytes.
    pub memory: u64,
    pub kernel: String,
    /// Prefixes of the host's routes and DNS servers, as reported.
    pub used_prefixes: BTreeSet<IpNet>,
    /// Routes of the host for a whole private range.
    pub wide_routes: BTreeSet<IpNet>,
}

/// Reads the facts in the calling thread's network namespace.
pub fn read() -> Result<Facts, FactError> {
    let names = nix::sys::utsname::uname()
        .map_err(|errno| FactError { path: "uname", source: io::Error::from(errno) })?;
    let cpus = std::thread::available_parallelism().map_or(1, usize::from) as u64;
    let used = used()?;
    Ok(Facts {
        hostname: node_name(&names.nodename().to_string_lossy()),
        nano_cpus: cpus * 1_000_000_000,
        memory: memory(&text("/proc/meminfo")?),
        kernel: names.release().to_string_lossy().into_owned(),
        used_prefixes: routes::reported(used.taken.into_keys()),
        wide_routes: used.wide.into_keys().collect(),
    })
}

/// Whether the kernel supports IPv6.
pub fn has_ipv6() -> bool {
    Path::new("/proc/sys/net/ipv6").exists()
}

/// Converts a host name to a valid node name. The kernel accepts any text, such as "(none)".
fn node_name(hostname: &str) -> String {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let name: String = hostname.chars().map(|c| if allowed(c) { c } else { '-' }).collect();
    let name = name.trim_matches('-');
    if name.is_empty() { "localhost".to_owned() } else { name.to_owned() }
}

fn text(path: &'static str) -> Result<String, FactError> {
    fs::read_to_string(path).map_err(|source| FactError { path, source })
}

pub(crate) fn memory(meminfo: &str) -> u64 {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kilobytes = total.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    kilobytes.and_then(|kilobytes| kilobytes.checked_mul(1024)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_hostname_becomes_a_valid_node_name() {
        for (hostname, name) in [
            ("web-1.lan", "web-1.lan"),
            ("(none)", "none"),
            ("", "localhost"),
            ("büro 2", "b-ro-2"),
        ] {
            assert_eq!(node_name(hostname), name);
        }
    }

    #[test]
    fn memory_is_parsed() {
        assert_eq!(memory("MemTotal:       1024 kB\nMemFree: 1 kB"), 1024 * 1024);
    }

    #[test]
    fn facts_of_this_host_can_be_read() {
        let facts = read().unwrap();
        assert!(!facts.hostname.is_empty() && facts.memory > 0 && facts.nano_cpus > 0);
    }
}
