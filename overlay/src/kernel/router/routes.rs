//! Routes between a network and a guest.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleFlags};

use super::{GUEST_LINK, Guest, UPLINK, set};
use crate::kernel::KernelError;
use crate::kernel::netlink::{Netlink, rule};

/// Table of a router with the routes to its guest.
const GUEST_TABLE: u32 = 100;
const LOCAL_TABLE: u32 = libc::RT_TABLE_LOCAL as u32;
/// Priority of the rules for the host's own connections; before `main`.
pub(super) const HOST_PRIORITY: u32 = 940;

/// Makes the router forward packets for its own addresses to the guest. The calling thread must be
/// in its namespace.
pub(super) fn in_router(inside: &mut Netlink, guest: &Guest, link: u32) -> Result<(), KernelError> {
    for address in guest.addresses.iter().map(IpNet::addr) {
        let prefix = match address {
            IpAddr::V4(_) => forward_ipv4(inside, address).map(|()| 32),
            IpAddr::V6(_) => forward_ipv6(inside, address).map(|()| 64),
        }?;
        inside.add_address(link, IpNet::new_assert(guest.router_for(address), prefix))?;
        inside.add_route(GUEST_TABLE, address.into(), link, None)?;
        // The table `local`, which has the address too, moves behind the guest's.
        inside.add_rule(rule(address, 1, GUEST_TABLE))?;
        inside.add_rule(rule(address, 3, LOCAL_TABLE))?;
        inside.delete_rule(rule(address, 0, LOCAL_TABLE))?;
    }
    Ok(())
}

fn forward_ipv4(inside: &mut Netlink, address: IpAddr) -> Result<(), KernelError> {
    set("ipv4/ip_forward", "1")?;
    for name in [UPLINK, GUEST_LINK] {
        set(&format!("ipv4/conf/{name}/proxy_arp"), "1")?;
        set(&format!("ipv4/neigh/{name}/proxy_delay"), "0")?;
    }
    // The guest's check for a duplicate of its address must not be answered.
    set(&format!("ipv4/conf/{GUEST_LINK}/arp_ignore"), "1")?;
    // Other members must not reach the guest's DNS server, which may know further networks.
    let mut others = rule(address, 2, 0);
    others.header.action = RuleAction::BlackHole;
    others.attributes.push(RuleAttribute::IifName(UPLINK.to_owned()));
    inside.add_rule(others)
}

fn forward_ipv6(inside: &mut Netlink, address: IpAddr) -> Result<(), KernelError> {
    set(&format!("ipv6/conf/{GUEST_LINK}/disable_ipv6"), "0")?;
    set("ipv6/conf/all/forwarding", "1")?;
    // With a proxy entry, unicast neighbour discovery is handled here instead of being forwarded.
    set("ipv6/conf/all/proxy_ndp", "1")?;
    let uplink = inside.need(UPLINK)?.index;
    inside.add_proxy(uplink, address)
}

/// Gives the host the guest's addresses. Only its own connections go through the router; packets
/// that it forwards, or sends as the gateway, keep using the bridge.
pub(super) fn in_host(host: &mut Netlink, guest: &Guest, table: u32) -> Result<(), KernelError> {
    let link = host.need(&guest.device.name)?.index;
    // Otherwise the bridge answers for the host's new address, and replies bypass the router.
    set(&format!("ipv4/conf/{}/arp_ignore", guest.bridge), "1")?;
    for net in &guest.addresses {
        let (address, router) = (net.addr(), guest.router_for(net.addr()));
        if address.is_ipv6() {
            set(&format!("ipv6/conf/{}/disable_ipv6", guest.device.name), "0")?;
        }
        host.add_address(link, address.into())?;
        if address.is_ipv4() {
            host.add_route(table, router.into(), link, None)?;
            // A new connection has no source yet.
            own_packets(host, Ipv4Addr::UNSPECIFIED.into(), table)?;
        }
        host.add_route(table, net.trunc(), link, Some(router))?;
        own_packets(host, address, table)?;
    }
    Ok(())
}

/// Looks up the host's own packets from `source` in `table`.
fn own_packets(host: &mut Netlink, source: IpAddr, table: u32) -> Result<(), KernelError> {
    let mut rule = rule(source, HOST_PRIORITY, table);
    rule.header.src_len = IpNet::from(source).prefix_len();
    // An IPv6 rule then also matches if its source is the one that would be chosen.
    rule.header.flags.set(RuleFlags::FindSaddr, source.is_ipv6());
    rule.attributes.extend([RuleAttribute::Source(source), RuleAttribute::IifName("lo".into())]);
    host.add_rule(rule)
}
