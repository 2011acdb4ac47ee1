//! The network cards of a node in namespaces, and the change of its address.

use std::{fs, net::Ipv4Addr};

use weft_overlay::{Mac, Protocol};

use super::Node;
use crate::{
    error::{About as _, Error, Result},
    lab::Lab,
    nat::{Nat, cluster_ports},
    plan::{Ip, SitePlan},
    segment::add_ipv6,
    site::Site,
};

const FIRST: &str = "eth0";

impl Node<'_> {
    /// Creates the cards in the namespace of a process.
    pub(super) fn connect(&self, pid: u32) -> Result {
        let node = self.plan;
        for ((site, address), card) in node.cards().zip(0u8..) {
            let (lan, link) = (self.lab.lan(site)?, format!("eth{card}"));
            // Not made from the address, which may pass to another node.
            let mac = Mac([0x02, 0x4c, 0, 0, card, node.number]);
            let mut network = lan.attach(&node.link(), pid, &link, mac)?;
            if link != FIRST {
                network.add_address(&link, lan.with_prefix(address))?;
                continue;
            }
            if let Some(mtu) = node.mtu {
                network.set_mtu(FIRST, mtu)?;
            }
            if node.ip != Ip::V6 {
                lan.lease(&mut network, FIRST, address)?;
            }
            if node.ip != Ip::V4 {
                add_ipv6(&mut network, FIRST, self.lab.plan.site_of(node).number, node.number)?;
            }
        }
        Ok(())
    }
}

impl Lab {
    /// Gives the first card of a node another IPv4 address: this one, or the first free one.
    pub fn readdress(&mut self, name: &str, wanted: Option<Ipv4Addr>) -> Result<Ipv4Addr> {
        let old = self.node(name)?.plan.clone();
        let plan = self.plan.site_of(&old).clone();
        let refuse = |why: &str, hint: &str| Error::new(format!("node {name}"), why).hint(hint);
        if old.vm.is_some() {
            return Err(refuse("the address of a VM cannot change", "use a node without `vm`"));
        }
        if old.ip == Ip::V6 {
            return Err(refuse("it has no IPv4 address", "give it `ip: dual`"));
        }
        let is_free = |address: &Ipv4Addr| self.plan.is_free(old.site, *address);
        let Some(new) = wanted.or_else(|| plan.subnet.hosts().find(is_free)) else {
            return Err(refuse("its site has no address left", "give the site a larger subnet"));
        };
        if new != old.address && !is_free(&new) {
            let why = format!("{new} is not a free address of {}", plan.subnet);
            return Err(refuse(&why, "leave the address out to get the first free one"));
        }
        let site = self.site(&plan)?;
        self.plan.nodes[usize::from(old.number) - 1].address = new;
        let mut network = self.node(name)?.namespaces().map(|it| it.network()).transpose()?;
        // The cuts move while the node has no address, so that no packet gets past them.
        if let Some(network) = &mut network {
            network.remove_address(FIRST, site.lan.with_prefix(old.address))?;
        }
        self.save()?;
        self.apply_cuts()?;
        if matches!(plan.nat, Nat::OneToOne | Nat::Forwarded) {
            site.lan.network()?.unmap_all()?;
            map_nodes(self, &site, &plan)?;
            site.forget()?;
        }
        if let Some(network) = &mut network {
            site.lan.lease(network, FIRST, new)?;
        }
        for node in self.nodes().filter(|node| node.plan.vm.is_none()) {
            // In place, because the file is mounted.
            fs::write(node.dir.join("etc/hosts"), node.hosts()).about(node.what())?;
        }
        Ok(new)
    }
}

/// Tells a router which public addresses or ports belong to which node.
pub(crate) fn map_nodes(lab: &Lab, site: &Site, plan: &SitePlan) -> Result {
    let mut nodes = lab.plan.nodes.iter().filter(|node| lab.plan.site_of(node).name == plan.name);
    if plan.nat == Nat::OneToOne {
        nodes.try_for_each(|node| site.map(node.address, lab.plan.public_address(node)))?;
    } else if let (Nat::Forwarded, Some(first)) = (plan.nat, nodes.next()) {
        let more = plan.forward.iter().cloned().flatten();
        let mut ports = cluster_ports(first.port);
        ports.extend(more.flat_map(|port| [(Protocol::Tcp, port), (Protocol::Udp, port)]));
        site.forward(&ports, first.address)?;
    }
    Ok(())
}
