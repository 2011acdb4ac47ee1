//! The switch between the hosts, which is also their default gateway.

use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{Ipv4Net, Ipv6Net};
use weft_lab::Segment;
use weft_overlay::kernel::lab::Network;

use super::namespaces::Namespaces;

const GATEWAY: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 99, 0, 254), 24);
const GATEWAY6: Ipv6Addr = Ipv6Addr::new(0xfd99, 0, 0, 0, 0, 0, 0, 0xfe);

pub(super) fn segment(switch: &Namespaces) -> Segment {
    Segment::switch(switch.pid(), GATEWAY)
}

pub(super) fn network(switch: &Namespaces) -> Network {
    segment(switch).network().expect("the switch runs")
}

pub(super) fn create(switch: &Namespaces) -> weft_lab::Result {
    let bridge = segment(switch).create()?.bridge;
    Ok(network(switch).add_address(bridge, Ipv6Net::new_assert(GATEWAY6, 64).into())?)
}

/// Connects host `n` at the addresses 10.99.0.N and fd99::N.
pub(super) fn connect(switch: &Namespaces, n: usize, host: &Namespaces) -> weft_lab::Result {
    let address = format!("10.99.0.{n}").parse().expect("a number below 254");
    segment(switch).connect(&port(n), host.pid(), "eth0", address)?;
    let mut network = Network::of(host.pid())?;
    network.add_address("eth0", format!("fd99::{n}/64").parse().expect("an address"))?;
    Ok(network.set_route(Ipv6Net::default().into(), GATEWAY6.into())?)
}

/// Returns the name of the port of host `n`.
pub(super) fn port(n: usize) -> String {
    format!("v{n}")
}
