//! A bridge with a gateway address: the switch that stands for the internet, or a site's network.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use weft_overlay::{Mac, kernel::lab::Network};

use crate::error::Result;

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
        let (mut own, mut other) = (self.network()?, Network::of(pid)?);
        own.add_pair(port, &mut other, link, Some(mac(address)))?;
        own.plug(port, self.bridge)?;
        other.add_address(link, IpNet::new_assert(address.into(), self.gateway.prefix_len()))?;
        Ok(other.set_route(Ipv4Net::default().into(), IpAddr::V4(self.gateway.addr()))?)
    }
}

/// A node keeps its MAC address when it starts again, so that its neighbours need not ask for it.
pub(crate) fn mac(address: Ipv4Addr) -> Mac {
    let [a, b, c, d] = address.octets();
    Mac([0x02, 0x4c, a, b, c, d])
}
