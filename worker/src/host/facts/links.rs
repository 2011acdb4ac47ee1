//! Network links of this host and their addresses, without those of Weft's networks.

use std::{fs, io, net::IpAddr};

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::sys::socket::SockaddrStorage;
use sha2::{Digest as _, Sha256};

use super::FactError;

/// Firmware ID of the machine. Copies of a virtual machine get a new one.
const FIRMWARE_ID: &str = "/sys/class/dmi/id/product_uuid";
/// Prefixes of bridges that other programs create for containers and virtual machines.
const GUEST_BRIDGES: [&str; 8] =
    ["docker", "podman", "cni", "virbr", "lxcbr", "lxdbr", "incusbr", "nerdctl"];

/// Whether a link name is this prefix followed by as many hexadecimal digits.
fn is_numbered(link: &str, beginning: &str, digits: usize) -> bool {
    let rest = link.strip_prefix(beginning).unwrap_or_default();
    rest.len() == digits && rest.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether a link belongs to a cluster network, whose routes are not the host's.
pub(super) fn is_of_cluster(link: &str) -> bool {
    is_numbered(link, "wb", 6) || is_numbered(link, "wx", 6)
}

/// Whether a link belongs to a network of this host, whose addresses are unknown outside.
fn is_internal(link: &str) -> bool {
    is_of_cluster(link) || link.starts_with("weft") || is_numbered(link, "br-", 12)
}

/// Whether a link is a bridge for containers or virtual machines of this host. Its address belongs
/// to the host, but should not be announced automatically.
pub fn is_guest_bridge(link: &str) -> bool {
    GUEST_BRIDGES.iter().any(|name| link.starts_with(name))
}

fn list() -> Result<Vec<InterfaceAddress>, FactError> {
    let failed =
        |errno| FactError { path: "the list of addresses", source: io::Error::from(errno) };
    getifaddrs().map(Iterator::collect).map_err(failed)
}

/// Returns the addresses at which other hosts can reach this one, by link.
pub fn addresses() -> Result<Vec<(String, IpAddr)>, FactError> {
    let found = list()?.into_iter().filter_map(|entry| {
        let address = ip(entry.address?)?;
        let local = match address {
            IpAddr::V4(address) => address.is_loopback() || address.is_link_local(),
            IpAddr::V6(address) => address.is_loopback() || address.is_unicast_link_local(),
        };
        (!local && !is_internal(&entry.interface_name)).then_some((entry.interface_name, address))
    });
    Ok(found.collect())
}

/// Returns `None` for an address of another family than IPv4 and IPv6.
pub(crate) fn ip(address: SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| v4.ip().into());
    v4.or(address.as_sockaddr_in6().map(|v6| v6.ip().into()))
}

/// Returns an ID of this machine that differs from one with a copy of its disk: a digest of the
/// firmware's ID and the hardware address of the first link.
pub fn machine() -> String {
    let links = list().unwrap_or_default().into_iter();
    let hardware = links.filter_map(|entry| {
        let mac = entry.address?.as_link_addr()?.addr()?;
        let own = is_internal(&entry.interface_name) || is_guest_bridge(&entry.interface_name);
        (!own && mac != [0; 6]).then_some(mac)
    });
    let digest = Sha256::new()
        .chain_update(b"weft machine\0")
        .chain_update(fs::read(FIRMWARE_ID).unwrap_or_default())
        .chain_update(hardware.take(1).flatten().collect::<Vec<u8>>())
        .finalize();
    digest.iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_of_weft_networks_are_recognized() {
        for link in ["wb010000", "wx010000", "weft0", "weft-wg0", "br-0123456789ab"] {
            assert!(is_internal(link), "{link}");
        }
        // Names that OpenWrt, Proxmox and OpenStack use for the bridge with the host's address.
        for link in ["eth0", "br-lan", "br-ex", "br0", "wbridge", "wx", "enp1s0", "vmbr0"] {
            assert!(!is_internal(link) && !is_guest_bridge(link), "{link}");
        }
        assert!(is_guest_bridge("docker0") && is_guest_bridge("virbr1"));
    }

    #[test]
    fn machine_id_is_stable() {
        assert_eq!((machine(), machine().len()), (machine(), 16));
    }
}
