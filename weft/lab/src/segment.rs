//! A bridge with a gateway address: the switch that stands for the internet, or a site's network.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use weft_overlay::{Mac, kernel::lab::Network};

use crate::error::Result;

/// The last part of a gateway's IPv6 address.
pub(crate) const GATEWAY6: u8 = 0xfe;

/// Returns an address for benchmarks (RFC 5180) in a site, or with 0 on the switch.
pub(crate) fn ipv6(site: u8, host: u8) -> Ipv6Addr {
    Ipv6Addr::new(0x2001, 2, 0, site.into(), 0, 0, 0, host.into())
}

#[derive(Clone, Copy, Debug)]
pub struct Segment {
    /// A process in the bridge's namespace.
    pub pid: u32,
    pub bridge: &'static str,
    /// The bridge's own address, with the prefix length of the subnet.
    pub gateway: Ipv4Net,
}

impl Segment {
    /// Refers to the switch in the namespace of a process.
    pub fn switch(pid: u32, gateway: Ipv4Net) -> Self {
        Self { pid, bridge: "br0", gateway }
    }

    /// Refers to the inner side of a router.
    pub fn lan(pid: u32, gateway: Ipv4Net) -> Self {
        Self { pid, bridge: "lan", gateway }
    }

    pub fn network(&self) -> Result<Network> {
        Ok(Network::of(self.pid)?)
    }

    pub fn create(self) -> Result<Self> {
        let mut network = self.network()?;
        network.add_bridge(self.bridge, mac(self.gateway.addr()))?;
        network.add_address(self.bridge, self.gateway.into())?;
        Ok(self)
    }

    /// Makes the gateway forward packets.
    pub fn route(&self) -> Result {
        let network = self.network()?;
        network.set("ipv4/ip_forward", "1")?;
        // Frames between two hosts of the segment do not pass the gateway's rules.
        network.set("bridge/bridge-nf-call-iptables", "0")?;
        for link in ["all", self.bridge] {
            network.set(&format!("ipv4/conf/{link}/send_redirects"), "0")?;
        }
        Ok(())
    }

    /// Connects the namespace of a process by a new link, and gives it an address and a default
    /// route. `port` is the name of the link's other end.
    pub fn connect(&self, port: &str, pid: u32, link: &str, address: Ipv4Addr) -> Result {
        self.lease(&mut self.attach(port, pid, link, mac(address))?, link, address)
    }

    /// Connects the namespace of a process by a link without addresses, and returns the namespace.
    pub(crate) fn attach(&self, port: &str, pid: u32, link: &str, mac: Mac) -> Result<Network> {
        let (mut own, mut other) = (self.network()?, Network::of(pid)?);
        own.add_pair(port, &mut other, link, Some(mac))?;
        own.plug(port, self.bridge)?;
        Ok(other)
    }

    pub(crate) fn with_prefix(&self, address: Ipv4Addr) -> IpNet {
        IpNet::new_assert(address.into(), self.gateway.prefix_len())
    }

    /// Makes the gateway a router for the IPv6 subnet with this number.
    pub(crate) fn route6(&self, subnet: u8) -> Result {
        let mut network = self.network()?;
        network.set("ipv6/conf/all/forwarding", "1")?;
        network.set("bridge/bridge-nf-call-ip6tables", "0")?;
        add_ipv6(&mut network, self.bridge, subnet, GATEWAY6)
    }

    /// Gives an attached link an address and the default route.
    pub(crate) fn lease(&self, other: &mut Network, link: &str, address: Ipv4Addr) -> Result {
        other.add_address(link, self.with_prefix(address))?;
        Ok(other.set_route(Ipv4Net::default().into(), IpAddr::V4(self.gateway.addr()))?)
    }
}

/// Gives a link its IPv6 addresses, and the default route unless it is the gateway.
pub(crate) fn add_ipv6(network: &mut Network, link: &str, subnet: u8, host: u8) -> Result {
    // Without a link-local address, a router cannot ask for the next hop of a forwarded packet.
    for address in [Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, host.into()), ipv6(subnet, host)] {
        network.add_address(link, IpNet::new_assert(address.into(), 64))?;
    }
    if host != GATEWAY6 {
        network.set_route(Ipv6Net::default().into(), ipv6(subnet, GATEWAY6).into())?;
    }
    Ok(())
}

/// A node keeps its MAC address when it starts again, so that its neighbours need not ask for it.
pub(crate) fn mac(address: Ipv4Addr) -> Mac {
    let [a, b, c, d] = address.octets();
    Mac([0x02, 0x4c, a, b, c, d])
}
