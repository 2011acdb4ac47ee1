//! Desired state of a node's data plane, in terms of networks and sandboxes.
//!
//! Pure values only: no interface index, no file descriptor, nothing that a restart would change.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use ipnet::IpNet;

use crate::mac::Mac;

pub use host::{HostPolicy, PointToPointEnd, PointToPointLink, Publish};
pub use kind::{
    Bridge, Ipvlan, IpvlanMode, Kind, Macvlan, MacvlanMode, Opening, Overlay, Ovs, Plain, Protocol,
    Remote,
};
pub use service::{Allowed, BalancedPort, Ingress, IngressNetwork, OnDemand, SilentTask};
pub use tunnel::Tunnel;
pub use weft_model::WireguardBackend;

mod host;
mod kind;
mod service;
mod tunnel;

/// Desired networks of one node, and the sandboxes attached to them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dataplane {
    /// VXLAN underlay to the other nodes. `None` on a node without a cluster: its networks get a
    /// bridge but no VXLAN device.
    pub underlay: Option<Underlay>,
    /// Encrypted link to the other nodes. `None`: encrypted networks stay on this node.
    pub tunnel: Option<Tunnel>,
    /// Paths to closed nodes and relaying for them, which `weft wire` does for either WireGuard.
    pub paths: Option<weft_wireguard::paths::Paths>,
    pub networks: BTreeMap<NetworkKey, Network>,
    /// Network namespaces attached on this node, by a key that is stable for their lifetime (a task
    /// ID).
    pub sandboxes: BTreeMap<String, Sandbox>,
    /// Sandboxes with `NET_ADMIN`, whose own changes are configuration.
    pub administered: BTreeSet<String>,
    /// Networks on which those may use any address.
    pub with_routers: BTreeSet<NetworkKey>,
    pub publish: BTreeSet<Publish>,
    /// Measured MTU of the path from each of the other nodes, by its endpoint.
    pub path_mtus: BTreeMap<IpAddr, u32>,
    /// Published ports of services.
    pub ingress: Ingress,
    /// Backends that get no new connections but keep those that they have, by VIP.
    pub draining: BTreeMap<IpAddr, Vec<IpAddr>>,
    /// Whether every sandbox gets all of its VIPs at once, however many they are.
    pub preload_vips: bool,
    /// Sandboxes whose VIPs are loaded on demand. [`crate::KernelReconciler`] fills this in.
    pub on_demand: BTreeMap<String, OnDemand>,
    /// Running tasks on other nodes that have stopped sending heartbeats.
    pub silent: BTreeSet<SilentTask>,
    /// Endpoints of the nodes whose silent tasks do not answer.
    pub unreachable: BTreeSet<IpAddr>,
    /// Addresses of sandboxes on overlays that accept only these connections from other members.
    pub protected: BTreeMap<IpAddr, BTreeSet<Allowed>>,
    /// The same for members on other nodes, with the connections from this one.
    pub protected_elsewhere: BTreeMap<IpAddr, BTreeSet<Allowed>>,
    /// Addresses of members that leave their networks only as these rules allow. Names are left to
    /// [`TrafficSets`](crate::kernel::traffic::TrafficSets).
    pub restricted: BTreeMap<IpAddr, Vec<weft_model::spec::rules::Rule>>,
    /// Addresses of the members whose connections are counted.
    pub counted: BTreeSet<IpAddr>,
    /// Sandboxes that must have no traffic while their filters cannot be installed.
    pub ruled: BTreeSet<String>,
    /// Point-to-point links between sandboxes, by their own key.
    pub point_to_point: BTreeMap<String, PointToPointLink>,
    /// Limits on changes to the host.
    pub host: HostPolicy,
}

impl Dataplane {
    /// Returns the members of an overlay on other nodes, with the endpoints of these nodes.
    pub fn remote_members(&self, overlay: &Overlay) -> Vec<(Mac, IpAddr)> {
        let endpoint = |node| Some(self.tunnel.as_ref()?.nodes.get(&node)?.endpoint);
        match overlay {
            Overlay::Plain(plain) => plain.remotes.iter().map(|it| (it.mac, it.vtep)).collect(),
            Overlay::Encrypted(members) => {
                members.iter().filter_map(|(mac, it)| Some((*mac, endpoint(it.node)?))).collect()
            }
        }
    }
}

/// Identifies a network; the names of its devices are derived from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NetworkKey {
    /// A network of the cluster, by its VXLAN network identifier (24 bits).
    Vni(u32),
    /// A network of this node, by the first 12 hexadecimal digits of its ID.
    Local([u8; 6]),
}

impl fmt::Display for NetworkKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NetworkKey::Vni(vni) => write!(f, "{vni:06x}"),
            NetworkKey::Local(id) => id.iter().try_for_each(|byte| write!(f, "{byte:02x}")),
        }
    }
}

/// Address and port of VXLAN traffic (RFC 7348), and the nodes that may send it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Underlay {
    /// This node's tunnel endpoint: an address of one of its own interfaces.
    pub vtep: IpAddr,
    /// UDP port, 4789 unless the cluster says otherwise.
    pub port: u16,
    /// Endpoints of all members. VXLAN frames from any other address are dropped.
    pub members: BTreeSet<IpAddr>,
    /// Their other addresses.
    pub hosts: BTreeSet<IpAddr>,
}

impl Underlay {
    /// Returns an endpoint with the longest header. All nodes must leave room for it, or a member
    /// would get frames above its MTU.
    pub fn widest(&self) -> IpAddr {
        self.members.last().copied().filter(IpAddr::is_ipv6).unwrap_or(self.vtep)
    }
}

/// Desired state of one network on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Network {
    /// ID of the network, written into the alias of all its links (`weft:<id>`).
    pub id: String,
    /// Address ranges, with the gateway address this node answers for in each.
    pub subnets: Vec<Subnet>,
    /// Whether external access is disabled.
    pub internal: bool,
    /// Upper bound for the containers' MTU, in bytes; the underlay may impose a smaller one. `None`
    /// on a network of this node: 1500, or the MTU of the parent device.
    pub mtu: Option<u32>,
    pub kind: Kind,
}

impl Network {
    pub(crate) fn mtu_demand(&self) -> crate::mtu::Demand {
        crate::mtu::Demand { most: self.mtu, has_ipv6: self.has_ipv6() }
    }

    /// Returns whether the network has an IPv6 subnet.
    pub(crate) fn has_ipv6(&self) -> bool {
        self.subnets.iter().any(|subnet| subnet.gateway.is_ipv6())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subnet {
    pub cidr: IpNet,
    /// Gateway address inside the range, the same on every node. On macvlan and ipvlan networks it
    /// belongs to an external router.
    pub gateway: IpAddr,
}

/// Virtual addresses and their backends. A VIP without backends refuses connections at once.
pub type Vips = BTreeMap<IpAddr, Vec<IpAddr>>;

/// Network namespace of a container, a pod or an external program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sandbox {
    pub netns: NetnsRef,
    /// Ports by network. Without ports, VIPs and a resolver, only the loopback device is set up.
    pub attachments: BTreeMap<NetworkKey, Port>,
    /// Shared by the sandboxes of a network, so that copying and comparing them costs nothing.
    pub vips: Arc<Vips>,
    /// Port on 127.0.0.11 inside the namespace where the DNS resolver listens; 127.0.0.11:53 is
    /// redirected to it.
    pub dns_port: Option<u16>,
}

/// Path of a network namespace, such as `/proc/4711/ns/net`.
///
/// The file is opened once, checked to be a network namespace other than the host's, and kept open
/// as long as the sandbox is desired: a reused process ID cannot lead to another namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NetnsRef(pub PathBuf);

/// One interface inside a sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// Interface name inside the namespace, 1 to 15 characters.
    pub ifname: String,
    /// MAC, see [`mac_for`](crate::mac_for).
    pub mac: Mac,
    /// Addresses with the prefix length of their subnet.
    pub addresses: Vec<IpNet>,
    /// Whether this port may carry the default route. Among such ports, on networks that are not
    /// internal and have the address family, the lowest `rank` wins, then the lowest key.
    pub default_gateway: bool,
    /// Preference for the default route; the lowest wins.
    pub rank: u32,
}
