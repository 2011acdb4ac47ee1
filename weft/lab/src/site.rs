//! A site: a network behind one router, or behind two for double NAT.

use std::net::Ipv4Addr;

use ipnet::{IpNet, Ipv4Net};
use weft_overlay::Protocol;

use crate::{
    error::Result,
    nat::Nat,
    segment::{Segment, add_ipv6, ipv6},
};

/// The network between the two routers of double NAT (RFC 6598).
pub(crate) const CARRIER: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(100, 64, 0, 1), 24);
const BEHIND_CARRIER: Ipv4Addr = Ipv4Addr::new(100, 64, 0, 2);
/// A router's link towards the switch.
pub(crate) const UPLINK: &str = "uplink";

/// The names and addresses of a site.
#[derive(Clone, Debug)]
pub struct Layout {
    pub nat: Nat,
    /// Name of the site's port at the switch.
    pub port: String,
    /// The site's address on the switch, which its nodes share behind a home router.
    pub uplink: Ipv4Addr,
    /// The router's address on the site's own network.
    pub gateway: Ipv4Net,
}

#[derive(Clone, Debug)]
pub struct Site {
    pub layout: Layout,
    pub lan: Segment,
    switch: Segment,
    /// The outer router of double NAT.
    carrier: Option<Segment>,
}

impl Site {
    /// Refers to a site. `router` returns a process in the namespace of the router with this name.
    pub fn at(
        switch: Segment,
        layout: Layout,
        mut router: impl FnMut(&str) -> Result<u32>,
    ) -> Result<Self> {
        let lan = Segment::lan(router(&layout.port)?, layout.gateway);
        let carrier = match layout.nat {
            Nat::Double => Some(Segment::lan(router(&format!("{}-outer", layout.port))?, CARRIER)),
            _ => None,
        };
        Ok(Self { layout, lan, switch, carrier })
    }

    /// Creates the links, routes and rules in the routers' empty namespaces.
    pub fn create(self) -> Result<Self> {
        let Layout { nat, port, uplink, gateway } = &self.layout;
        let mut upstream = (self.switch, *uplink);
        for router in self.routers() {
            router.create()?.route()?;
            router.network()?.install(nat.chains())?;
            upstream.0.connect(port, router.pid, UPLINK, upstream.1)?;
            upstream = (router, BEHIND_CARRIER);
        }
        // Packets between two routers take one hop more, as hole punching with a low TTL expects.
        let mut outermost = self.carrier.unwrap_or(self.lan).network()?;
        let neighbours = self.switch.gateway.trunc();
        for half in neighbours.subnets(neighbours.prefix_len() + 1).into_iter().flatten() {
            outermost.set_route(half.into(), self.switch.gateway.addr().into())?;
        }
        if !nat.translates() {
            self.announce(gateway.trunc())?;
        }
        Ok(self)
    }

    /// Routes the IPv6 subnet with this number to the site. For [`Nat::Open`].
    pub(crate) fn route6(&self, number: u8) -> Result {
        self.lan.route6(number)?;
        add_ipv6(&mut self.lan.network()?, UPLINK, 0, number)?;
        let subnet = IpNet::new_assert(ipv6(number, 0).into(), 64);
        Ok(self.switch.network()?.set_route(subnet, ipv6(0, number).into())?)
    }

    /// Gives a private address a public one, in place of the one that it had. For 1:1 NAT.
    pub fn map(&self, private: Ipv4Addr, public: Ipv4Addr) -> Result {
        self.lan.network()?.map(private, public)?;
        self.announce(public.into())
    }

    /// Forwards ports of the site's address to a node. For [`Nat::Forwarded`].
    pub fn forward(&self, ports: &[(Protocol, u16)], to: Ipv4Addr) -> Result {
        Ok(self.lan.network()?.forward(ports, to)?)
    }

    /// Makes the routers forget all connections, as after their restart.
    pub fn forget(&self) -> Result {
        self.routers().try_for_each(|router| Ok(router.network()?.forget_connections()?))
    }

    fn announce(&self, public: Ipv4Net) -> Result {
        Ok(self.switch.network()?.set_route(public.into(), self.layout.uplink.into())?)
    }

    /// Returns the routers, from the outside in.
    fn routers(&self) -> impl Iterator<Item = Segment> {
        self.carrier.into_iter().chain([self.lan])
    }
}
