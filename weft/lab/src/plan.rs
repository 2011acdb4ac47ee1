//! A lab with all choices made. It is saved in the lab's directory, so that later commands do not
//! depend on the file.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    ops::RangeInclusive,
    path::PathBuf,
};

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use weft_overlay::kernel::fault::Effect;

use crate::{nat::Nat, segment::ipv6, site::Layout, vm::Vm};

/// The switch's own address. Public addresses are from the range for benchmarks (RFC 2544).
pub const SWITCH: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 254), 24);
/// Most sites and most nodes of a lab: their numbers are the last byte of an address.
pub const MAX: usize = 250;
/// The MTU of the lab's bridges and routers.
pub(crate) const MTU: u32 = 1500;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    pub sites: Vec<SitePlan>,
    pub nodes: Vec<NodePlan>,
    /// Flags of `cluster init`.
    pub cluster: Vec<String>,
    #[serde(default)]
    pub cuts: Vec<Cut>,
    /// Whether the nodes reach what the lab's machine reaches.
    #[serde(default)]
    pub internet: bool,
}

/// One direction of a cut between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    pub from: String,
    pub to: String,
    pub only_udp: bool,
}

/// The IP versions of a node's first card.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ip {
    #[default]
    V4,
    Dual,
    V6,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SitePlan {
    pub name: String,
    /// Position in the file, from 1.
    pub number: u8,
    pub nat: Nat,
    pub subnet: Ipv4Net,
    /// The effect of the link to the other sites on each direction.
    pub link: Effect,
    /// Ports that the router forwards besides those of the cluster, for TCP and UDP.
    pub forward: Vec<RangeInclusive<u16>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodePlan {
    pub name: String,
    /// Position in the file, from 1.
    pub number: u8,
    /// Index into [`Plan::sites`].
    pub site: usize,
    pub role: Role,
    /// With [`Ip::V6`] it is reserved, but not used.
    pub address: Ipv4Addr,
    #[serde(default)]
    pub ip: Ip,
    pub mtu: Option<u32>,
    /// The site and the address of the second card.
    pub second: Option<(usize, Ipv4Addr)>,
    /// The cluster port.
    pub port: u16,
    /// `None` for the program that creates the lab.
    pub program: Option<PathBuf>,
    /// Labels as `KEY=VALUE`.
    pub labels: Vec<String>,
    /// Flags of the daemon.
    pub daemon: Vec<String>,
    /// `None` for a node in namespaces.
    pub vm: Option<Vm>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    Manager,
    Worker,
    /// The node stays outside the cluster.
    None,
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Self::Manager => "manager",
            Self::Worker => "worker",
            Self::None => "none",
        }
    }
}

impl Plan {
    pub fn ipv6_of(&self, node: &NodePlan) -> Option<Ipv6Addr> {
        (node.ip != Ip::V4).then(|| ipv6(self.site_of(node).number, node.number))
    }

    /// Returns the address at which `from` calls `to` in the cluster.
    pub(crate) fn cluster_address(&self, from: &NodePlan, to: &NodePlan) -> IpAddr {
        let v6 = self.ipv6_of(to).filter(|_| self.members().any(|it| it.ip == Ip::V6));
        v6.map_or(IpAddr::V4(self.address_between(from, to)), IpAddr::V6)
    }

    /// Returns whether a new card in a site can have this address.
    pub(crate) fn is_free(&self, site: usize, address: Ipv4Addr) -> bool {
        let own = &self.sites[site];
        own.subnet.network() < address
            && address < own.gateway().addr()
            && !self.nodes.iter().flat_map(|node| node.cards()).any(|it| it == (site, address))
    }

    pub fn site_of(&self, node: &NodePlan) -> &SitePlan {
        &self.sites[node.site]
    }

    /// Returns the nodes of the cluster.
    pub fn members(&self) -> impl Iterator<Item = &NodePlan> {
        self.nodes.iter().filter(|node| node.role != Role::None)
    }

    /// Returns the manager that creates the cluster.
    pub fn founder(&self) -> Option<&NodePlan> {
        self.nodes.iter().find(|node| node.role == Role::Manager)
    }

    /// Returns the address with which a node's packets arrive in other sites.
    pub fn public_address(&self, node: &NodePlan) -> Ipv4Addr {
        let site = self.site_of(node);
        match site.nat {
            Nat::OneToOne => Ipv4Addr::new(198, 19, site.number, node.number),
            nat if nat.translates() => site.layout().uplink,
            _ => node.address,
        }
    }

    /// Returns whether other sites can open connections to a node.
    pub fn is_reachable(&self, node: &NodePlan) -> bool {
        match self.site_of(node).nat {
            Nat::Open | Nat::OneToOne => true,
            Nat::Forwarded => {
                let first = self.nodes.iter().find(|other| other.site == node.site);
                first.is_some_and(|first| first.number == node.number)
            }
            _ => false,
        }
    }

    /// Returns the address at which `from` knows `to`.
    pub fn address_between(&self, from: &NodePlan, to: &NodePlan) -> Ipv4Addr {
        if from.site == to.site { to.address } else { self.public_address(to) }
    }
}

impl SitePlan {
    /// Returns the router's address: the last one of the subnet.
    pub fn gateway(&self) -> Ipv4Net {
        let last = Ipv4Addr::from_bits(self.subnet.broadcast().to_bits() - 1);
        Ipv4Net::new_assert(last, self.subnet.prefix_len())
    }

    pub(crate) fn layout(&self) -> Layout {
        let (port, uplink) =
            (format!("site{}", self.number), Ipv4Addr::new(198, 18, 0, self.number));
        Layout { nat: self.nat, port, uplink, gateway: self.gateway() }
    }
}

impl NodePlan {
    pub fn has_daemon(&self) -> bool {
        self.vm.as_ref().is_none_or(|vm| vm.has_daemon)
    }

    /// Returns the site and the IPv4 address of each card.
    pub(crate) fn cards(&self) -> impl Iterator<Item = (usize, Ipv4Addr)> {
        [(self.site, self.address)].into_iter().chain(self.second)
    }

    /// Returns the name of the node's port at the bridge of its site.
    pub(crate) fn link(&self) -> String {
        format!("node{}", self.number)
    }
}
