//! Routers: namespaces that stand in on a network for a guest, which is a virtual machine, a
//! container of another engine, or the host.
//!
//! A router is an ordinary sandbox, so virtual addresses and filters apply to the guest as to a
//! container. This module adds the link to the guest, and routes the sandbox's addresses to it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::netlink::Netlink;
use super::netns::{self, NetnsHandle};
use super::{KernelError, sysctl};
use crate::names::stable_hash;

mod device;
mod routes;

/// A router's interface on the network.
pub const UPLINK: &str = "eth0";
/// A router's interface to its guest. Some kernels refuse a name that exists in the host.
pub const GUEST_LINK: &str = "weft-guest";
/// IPv6 address of every router on [`GUEST_LINK`].
pub const LINK_LOCAL: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);

/// Kind of the host's device through which a guest is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeviceKind {
    Tap,
    /// A bridge for a hypervisor to add its own TAP device to.
    Bridge,
    /// One end of a veth pair, for another program to move and configure.
    Veth,
    /// One end of a veth pair, with the addresses and routes of the host itself.
    Host,
    /// None in the host: the gateway's process creates [`GUEST_LINK`] for a WireGuard client.
    Tunnel,
}

/// The host's device through which a guest is connected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    pub kind: DeviceKind,
    pub name: String,
}

/// Desired connection of a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Guest {
    pub device: Device,
    /// Addresses with the prefix length of their subnet.
    pub addresses: Vec<IpNet>,
    /// IPv4 address of the router on [`GUEST_LINK`].
    pub router: Ipv4Addr,
    /// The network's bridge in the host.
    pub bridge: String,
}

impl Guest {
    /// Returns the router's address in the family of `address`.
    fn router_for(&self, address: IpAddr) -> IpAddr {
        if address.is_ipv4() { self.router.into() } else { LINK_LOCAL.into() }
    }
}

/// Observed state of [`GUEST_LINK`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GuestLink {
    pub index: u32,
    pub mtu: u32,
}

/// A router. All methods block, and may be repeated.
#[derive(Clone, Debug)]
pub struct Router {
    path: PathBuf,
}

impl Router {
    /// Refers to the router whose namespace is mounted at `path`.
    pub fn at(path: &Path) -> Self {
        Self { path: path.to_owned() }
    }

    pub fn exists(&self) -> bool {
        NetnsHandle::open_mounted(&self.path).is_some()
    }

    /// Creates the namespace, if it is missing.
    pub fn create(&self) -> Result<(), KernelError> {
        if self.exists() { Ok(()) } else { netns::make(&self.path) }
    }

    /// Runs `work` inside the namespace.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> Result<T, KernelError> {
        self.open()?.enter(&NetnsHandle::current()?, work)
    }

    /// Adds what is missing of the guest's connection. [`UPLINK`] must exist.
    pub fn connect(&self, guest: &Guest) -> Result<GuestLink, KernelError> {
        let (mut host, mut inside) = (Netlink::open()?, self.enter(Netlink::open)??);
        let link = device::ensure(&mut host, &mut inside, self, &guest.device)?;
        self.enter(|| routes::in_router(&mut inside, guest, link.index))??;
        if guest.device.kind == DeviceKind::Host {
            routes::in_host(&mut host, guest, self.mark())?;
        }
        Ok(link)
    }

    /// Removes the namespace, and the guest's device and rules in the host.
    pub fn remove(&self) -> Result<(), KernelError> {
        let mut host = Netlink::open()?;
        host.delete_rules_of(routes::HOST_PRIORITY, self.mark())?;
        host.delete_links_of(self.mark())?;
        if self.path.exists() { netns::unmount(&self.path) } else { Ok(()) }
    }

    fn open(&self) -> Result<NetnsHandle, KernelError> {
        let missing = || KernelError::errno(self.path.display().to_string(), libc::ENOENT);
        NetnsHandle::open_mounted(&self.path).ok_or_else(missing)
    }

    /// Returns the number of this router's link group and routing table in the host. It is far
    /// above the numbers that people choose.
    fn mark(&self) -> u32 {
        let name = self.path.file_name().unwrap_or_default();
        (1 << 30) | (stable_hash(name.as_encoded_bytes()) >> 34) as u32
    }
}

/// Sets a parameter below `net/`, if the kernel has it. Writing an unchanged value may cause events.
fn set(path: &str, value: &str) -> Result<(), KernelError> {
    let path = format!("net/{path}");
    match sysctl::read(&path) {
        Some(found) if found != value => sysctl::write(&path, value),
        _ => Ok(()),
    }
}
