//! Network drivers on this node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

pub use weft_model::spec::{IpvlanMode, MacvlanMode, Protocol};
use weft_wireguard::Member;

use crate::mac::Mac;

/// Driver of a network: how its members are connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A bridge on each node, connected by VXLAN.
    Overlay(Overlay),
    /// A bridge on this node only.
    Bridge(Bridge),
    /// Interfaces with their own MACs on a host device.
    Macvlan(Macvlan),
    /// Interfaces that share the MAC of a host device.
    Ipvlan(Ipvlan),
    /// Ports of an Open vSwitch bridge.
    Ovs(Ovs),
}

impl Default for Kind {
    fn default() -> Self {
        Self::Overlay(Overlay::default())
    }
}

impl Kind {
    /// Returns the remote part of an overlay network.
    pub fn overlay(&self) -> Option<&Overlay> {
        match self {
            Kind::Overlay(overlay) => Some(overlay),
            Kind::Bridge(_) | Kind::Macvlan(_) | Kind::Ipvlan(_) | Kind::Ovs(_) => None,
        }
    }

    /// Returns the remote part of an overlay network, mutably.
    pub fn overlay_mut(&mut self) -> Option<&mut Overlay> {
        match self {
            Kind::Overlay(overlay) => Some(overlay),
            Kind::Bridge(_) | Kind::Macvlan(_) | Kind::Ipvlan(_) | Kind::Ovs(_) => None,
        }
    }
}

/// Remote part of an overlay network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Overlay {
    /// VXLAN between the nodes' endpoints, readable by anyone on the path.
    Plain(Plain),
    /// VXLAN inside the [`Tunnel`](super::Tunnel), with the interfaces on other nodes. Frames go to
    /// these nodes only, and without a tunnel to none.
    Encrypted(BTreeMap<Mac, Member>),
}

impl Default for Overlay {
    fn default() -> Self {
        Self::Plain(Plain::default())
    }
}

impl Overlay {
    /// Returns the number of attachments on other nodes.
    pub fn remotes(&self) -> usize {
        match self {
            Overlay::Plain(plain) => plain.remotes.len(),
            Overlay::Encrypted(members) => members.len(),
        }
    }
}

/// Remote part of an unencrypted overlay network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plain {
    /// Attachments on other nodes.
    pub remotes: BTreeSet<Remote>,
    /// Endpoints of the other nodes on this network; each receives a copy of broadcast and
    /// multicast frames.
    pub peers: BTreeSet<IpAddr>,
}

/// One attachment on another node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Remote {
    pub addresses: Vec<IpAddr>,
    /// MAC, see [`mac_for`](crate::mac_for).
    pub mac: Mac,
    /// VXLAN endpoint of its node.
    pub vtep: IpAddr,
}

/// Linux bridge with the members' veths as ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bridge {
    /// Device name, 1 to 15 characters; [`bridge`](crate::names::bridge) derives one.
    pub device: String,
    /// Whether we create and remove the bridge. `false`: an administrator owns it and configures
    /// its addresses, routes and filters. We only add ports, and its sandboxes report an error if
    /// it is missing.
    pub owned: bool,
    /// Whether members may talk to each other. With `false` they reach the host, external
    /// addresses, and each other through [`openings`](Self::openings) and published ports.
    pub icc: bool,
    /// Whether packets that leave the host are masqueraded.
    pub masquerade: bool,
    /// Connections allowed between members if `icc` is `false`.
    pub openings: BTreeSet<Opening>,
}

/// Allows one member to connect to a port of another. Stateless: replies are recognised by their
/// port, and TCP replies also by the ACK flag (RFC 9293, section 3.10.7: all segments but the first
/// carry it).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Opening {
    /// Address of the client.
    pub from: IpAddr,
    /// Address of the server, of the same family.
    pub to: IpAddr,
    pub protocol: Protocol,
    /// Port of the server.
    pub port: u16,
}

/// Members on a host device, each with its own MAC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Macvlan {
    /// Parent device. `eth0.10` is created as a sub-interface of `eth0` with the 802.1Q tag 10 if
    /// it is missing. `None`: a device of our own without an uplink.
    pub parent: Option<String>,
    pub mode: MacvlanMode,
}

/// Members on a host device, all with its MAC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ipvlan {
    /// Parent device, as in [`Macvlan::parent`].
    pub parent: Option<String>,
    pub mode: IpvlanMode,
}

/// Members as ports of an Open vSwitch bridge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ovs {
    pub bridge: String,
    /// Whether we create and remove the bridge. `false`: an administrator owns it, as with
    /// [`Bridge::owned`].
    pub owned: bool,
}
