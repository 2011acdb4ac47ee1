//! Interfaces that a network plugin creates in the host, and lends to a sandbox.

use std::net::IpAddr;

use ipnet::IpNet;
use rtnetlink::LinkUnspec;

use super::{KernelError, netlink::Netlink, netns::NetnsHandle};
use crate::{Mac, NetnsRef};

/// Index that leaves the link of a route to the kernel.
const ANY_LINK: u32 = 0;

/// Configuration of such an interface in the sandbox.
#[derive(Clone, Debug)]
pub struct Interface {
    pub name: String,
    pub mac: Mac,
    pub addresses: Vec<IpNet>,
    /// Destinations and next hops.
    pub routes: Vec<(IpNet, Option<IpAddr>)>,
}

/// Moves the host's link `source` into a sandbox and configures it. Blocks.
pub fn move_in(source: &str, netns: &NetnsRef, interface: &Interface) -> Result<(), KernelError> {
    let home = NetnsHandle::current()?;
    let sandbox = NetnsHandle::open(netns, &home)?;
    transfer(&mut Netlink::open()?, source, &sandbox, &interface.name)?;
    let mut inside = sandbox.enter(&home, Netlink::open)??;
    let index = inside.need(&interface.name)?.index;
    inside
        .offer_mac(LinkUnspec::new_with_ifindex(index).address(interface.mac.0.to_vec()).build())?;
    inside.change(LinkUnspec::new_with_ifindex(index).up().build())?;
    for net in &interface.addresses {
        inside.add_address(index, *net)?;
    }
    for (to, via) in &interface.routes {
        inside.add_route(libc::RT_TABLE_MAIN.into(), *to, index, *via)?;
    }
    Ok(())
}

/// Adds the routes with a next hop, through whichever links of the sandbox reach it. Blocks.
pub fn add_routes(netns: &NetnsRef, routes: &[(IpNet, Option<IpAddr>)]) -> Result<(), KernelError> {
    let mut inside = open_inside(netns)?;
    for (to, via) in routes.iter().filter(|(_, via)| via.is_some()) {
        inside.add_route(libc::RT_TABLE_MAIN.into(), *to, ANY_LINK, *via)?;
    }
    Ok(())
}

/// Returns the MAC address of the sandbox's link `name`, if it has one. Blocks.
pub fn mac_of(netns: &NetnsRef, name: &str) -> Option<Mac> {
    open_inside(netns).ok()?.need(name).ok()?.mac
}

/// Returns the sandbox's link `name` to the host as `source`. Blocks.
pub fn move_out(source: &str, netns: &NetnsRef, name: &str) -> Result<(), KernelError> {
    transfer(&mut open_inside(netns)?, name, &NetnsHandle::current()?, source)
}

fn open_inside(netns: &NetnsRef) -> Result<Netlink, KernelError> {
    let home = NetnsHandle::current()?;
    NetnsHandle::open(netns, &home)?.enter(&home, Netlink::open)?
}

fn transfer(from: &mut Netlink, old: &str, to: &NetnsHandle, new: &str) -> Result<(), KernelError> {
    let link = LinkUnspec::new_with_ifindex(from.need(old)?.index);
    from.change(link.setns_by_fd(to.fd().cast_signed()).name(new).build())
}
