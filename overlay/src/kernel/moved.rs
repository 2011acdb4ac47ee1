//! Interfaces that a network plugin creates in the host, and lends to a sandbox.

use std::net::IpAddr;

use ipnet::IpNet;
use rtnetlink::LinkUnspec;

use super::{KernelError, netlink::Netlink, netns::NetnsHandle};
use crate::{Mac, NetnsRef};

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
        .offer_mac(LinkUnspec::new_with_index(index).address(interface.mac.0.to_vec()).build())?;
    inside.change(LinkUnspec::new_with_index(index).up().build())?;
    for net in &interface.addresses {
        inside.add_address(index, *net)?;
    }
    for (to, via) in &interface.routes {
        inside.add_route(libc::RT_TABLE_MAIN.into(), *to, index, *via)?;
    }
    Ok(())
}

/// Returns the sandbox's link `name` to the host as `source`. Blocks.
pub fn move_out(source: &str, netns: &NetnsRef, name: &str) -> Result<(), KernelError> {
    let home = NetnsHandle::current()?;
    let mut inside = NetnsHandle::open(netns, &home)?.enter(&home, Netlink::open)??;
    transfer(&mut inside, name, &home, source)
}

fn transfer(from: &mut Netlink, old: &str, to: &NetnsHandle, new: &str) -> Result<(), KernelError> {
    let link = LinkUnspec::new_with_index(from.need(old)?.index);
    from.change(link.setns_by_fd(to.fd().cast_signed()).name(new).build())
}
