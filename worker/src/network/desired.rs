//! The desired state of this node's kernel and DNS. [`NetworkView`] derives it from the assignments
//! and the node's own state. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    sync::{Arc, OnceLock},
};

use ipnet::IpNet;
use weft_model::{
    Assignments, AttachmentId, NetworkId, NodeId, ServiceId, Task, TaskId,
    assignments::{
        ClusterItem, EndpointItem, HostItem, Item, Key, NetworkItem, NodeItem, PeerItem,
        RoutesItem, Segment, ServiceItem, ServiceItems, UnplacedItem,
    },
    object::{ExternalAttachment, Holder},
    spec::NetworkSpec,
};
use weft_overlay::{
    Dataplane, Ipvlan, Kind, Macvlan, Network, NetworkKey, Overlay, Plain, Remote, Subnet, Underlay,
};

mod ingress;
mod local;
mod names;
mod near;
pub mod own;
mod paths;
mod policy;
mod ports;
mod probes;
mod routes;
mod services;
mod silent;
mod strangers;
mod tunnel;
mod view;
pub(crate) mod way_out;

pub(crate) use policy::Party;
pub use services::ServiceTables;
pub use silent::without_unreachable;
pub use strangers::Arrivals;
pub use view::NetworkView;

/// Local properties of a sandbox, which the managers do not know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalSandbox {
    pub netns: PathBuf,
    /// Port of its DNS server on 127.0.0.11.
    pub dns_port: Option<u16>,
    /// Attachments, in the order of its interfaces.
    pub attachments: Vec<AttachmentId>,
    /// Names of its interfaces, if chosen by the user.
    pub ifnames: Vec<String>,
    /// Whether Weft sets its default routes.
    pub default_gateway: bool,
    /// Address on the bridge for networks whose drivers offer no gateway.
    pub way_out: Option<Ipv4Addr>,
}

impl LocalSandbox {
    pub fn new(netns: PathBuf, dns_port: Option<u16>, attachments: Vec<AttachmentId>) -> Self {
        Self {
            netns,
            dns_port,
            attachments,
            ifnames: Vec::new(),
            default_gateway: true,
            way_out: None,
        }
    }
}

pub type LocalSandboxes = BTreeMap<Holder, LocalSandbox>;

/// Prefix in [`key_of`] for external namespaces.
const EXTERNAL: &str = "foreign-";
/// Prefix in [`key_of`] for containers of `weft run`.
const CONTAINER: &str = "container-";

/// Returns the key of a sandbox in the data plane and the DNS server.
pub fn key_of(holder: Holder) -> String {
    match holder {
        Holder::Task(task) => task.to_string(),
        Holder::External(id) => format!("{EXTERNAL}{id}"),
        Holder::Container(id) => format!("{CONTAINER}{id}"),
    }
}

pub fn holder_of(key: &str) -> Option<Holder> {
    if let Some(id) = key.strip_prefix(EXTERNAL) {
        return id.parse().ok().map(Holder::External);
    }
    match key.strip_prefix(CONTAINER) {
        Some(id) => id.parse().ok().map(Holder::Container),
        None => key.parse().ok().map(Holder::Task),
    }
}

#[derive(Default)]
pub struct AssignmentIndex<'a> {
    /// Settings for all nodes.
    pub cluster: Option<&'a ClusterItem>,
    pub node: Option<&'a NodeItem>,
    pub networks: BTreeMap<NetworkId, &'a NetworkItem>,
    /// The network that only leads out. The managers send only its members on this node.
    default_network: Option<NetworkId>,
    /// Members of these networks.
    pub endpoints: BTreeMap<AttachmentId, &'a EndpointItem>,
    /// Tasks on these networks that have names, but no node yet.
    unplaced: Vec<&'a UnplacedItem>,
    /// Nodes that share an encrypted network with this one.
    pub peers: BTreeMap<NodeId, &'a PeerItem>,
    pub tasks: BTreeMap<TaskId, &'a Task>,
    pub externals: BTreeMap<AttachmentId, &'a ExternalAttachment>,
    routes: BTreeMap<ServiceId, &'a RoutesItem>,
    hosts: Vec<&'a HostItem>,
    /// Items of the services; there may be too many to index them each time.
    services: Option<&'a ServiceItems>,
    /// Addresses of the tasks that take part in DNS and VIPs.
    visible: OnceLock<Arc<near::AllBackends>>,
    /// The endpoints, for those who keep them.
    shared: Vec<(AttachmentId, &'a Arc<EndpointItem>)>,
    steering: crate::network::reach::Steering,
    /// Whether a fault between nodes is in force, which a detour would undo.
    has_node_fault: bool,
    pub(crate) has_service_fault: bool,
    strangers: strangers::Strangers,
}

impl<'a> AssignmentIndex<'a> {
    /// Indexes the assignments. Items whose type does not match their key are ignored.
    pub fn new(assignments: &'a Assignments) -> Self {
        let items = &assignments.items;
        let mut indexed = Self { services: Some(items.services()), ..Self::default() };
        let mut tasks = Vec::new();
        for (key, item) in items.others() {
            match (key, item) {
                (Key::Cluster, Item::Cluster(item)) => indexed.cluster = Some(item),
                (Key::Node, Item::Node(item)) => indexed.node = Some(item),
                (Key::Network(id), Item::Network(item)) => _ = indexed.networks.insert(*id, item),
                (Key::Peer(id), Item::Peer(item)) => _ = indexed.peers.insert(*id, item),
                (Key::Endpoint(id), Item::Endpoint(item)) => indexed.shared.push((*id, item)),
                (Key::Unplaced(_), Item::Unplaced(item)) => indexed.unplaced.push(item),
                (Key::Routes(id), Item::Routes(item)) => _ = indexed.routes.insert(*id, item),
                (Key::Host(_), Item::Host(item)) => indexed.hosts.push(item),
                (Key::Task(id), Item::Task(item)) => tasks.push((*id, &**item)),
                (Key::External(id), Item::External(item)) => {
                    _ = indexed.externals.insert(*id, item)
                }
                (Key::Fault(_), Item::Fault(it)) => {
                    indexed.has_node_fault |= !it.nodes.is_empty();
                    indexed.has_service_fault |= it.nodes.is_empty();
                }
                (
                    Key::Cluster
                    | Key::Node
                    | Key::Network(_)
                    | Key::Service(_)
                    | Key::Peer(_)
                    | Key::Endpoint(_)
                    | Key::Unplaced(_)
                    | Key::Task(_)
                    | Key::Routes(_)
                    | Key::Host(_)
                    | Key::Secret(_)
                    | Key::TaskSecret(..)
                    | Key::External(_)
                    | Key::Move(_)
                    | Key::Fault(_),
                    _,
                ) => {}
            }
        }
        indexed.default_network = indexed
            .networks
            .iter()
            .find(|(_, network)| network.name == NetworkSpec::DEFAULT)
            .map(|(id, _)| *id);
        // A map is built from sorted entries much faster than by insertions.
        indexed.tasks = tasks.into_iter().collect();
        indexed.endpoints = indexed.shared.iter().map(|&(id, item)| (id, &**item)).collect();
        indexed
    }

    /// Returns a service with a name on one of the node's networks.
    pub fn service(&self, id: ServiceId) -> Option<&'a ServiceItem> {
        match self.services?.get(id)? {
            Item::Service(service) => Some(service),
            _ => None,
        }
    }

    /// Returns all services with a name on one of the node's networks.
    pub fn services(&self) -> impl Iterator<Item = (ServiceId, &'a Arc<ServiceItem>)> + use<'a> {
        self.services.into_iter().flat_map(services_in)
    }

    /// Returns the networks whose frames pass between nodes in tunnels.
    pub(crate) fn overlays(&self) -> impl Iterator<Item = &'a NetworkItem> {
        let overlays = self
            .networks
            .iter()
            .filter(|(id, network)| network.vni.is_some() && Some(**id) != self.default_network);
        overlays.map(|(_, network)| *network)
    }

    /// Takes the default network from a node without nftables, which could neither translate nor filter it.
    pub(crate) fn remove_default_network(&self, plane: &mut Dataplane) {
        let Some(key) = self.default_network.map(|id| network_key(id, self.networks[&id])) else {
            return;
        };
        plane.networks.remove(&key);
        for sandbox in plane.sandboxes.values_mut() {
            sandbox.attachments.remove(&key);
        }
    }

    /// Returns a member of a network, and that network.
    pub(crate) fn member(&self, id: AttachmentId) -> Option<(&'a EndpointItem, &'a NetworkItem)> {
        let member = *self.endpoints.get(&id)?;
        Some((member, *self.networks.get(&member.network)?))
    }

    /// Returns the networks of the cluster, without sandboxes.
    fn dataplane(&self) -> Dataplane {
        let (Some(cluster), Some(node)) = (self.cluster, self.node) else {
            return Dataplane::default();
        };
        let underlay = Underlay {
            vtep: node.data_path,
            port: cluster.data_path_port,
            members: BTreeSet::clone(&cluster.members),
            hosts: cluster.hosts(node.id),
        };
        let networks = self
            .networks
            .iter()
            .filter_map(|(id, it)| Some((network_key(*id, it), self.network(node, *id, it)?)))
            .collect();
        let mut plane = Dataplane {
            underlay: Some(underlay),
            networks,
            draining: self.draining(),
            silent: self.silent(node.id),
            protected: self.protected(node.id),
            protected_elsewhere: self.protected_elsewhere(node.id),
            ..Dataplane::default()
        };
        self.add_ingress(node.id, &mut plane);
        self.add_rules(node.id, &mut plane);
        plane
    }

    /// Returns `None` for the network of a plugin, which provides the interfaces itself.
    fn network(&self, node: &NodeItem, id: NetworkId, item: &NetworkItem) -> Option<Network> {
        Some(Network {
            id: id.to_string(),
            subnets: item
                .subnets
                .iter()
                .map(|(cidr, gateway)| Subnet { cidr: *cidr, gateway: *gateway })
                .collect(),
            internal: item.internal,
            mtu: item.mtu,
            kind: match &item.segment {
                None if Some(id) == self.default_network => way_out::bridge(network_key(id, item)),
                None if item.encrypted => Kind::Overlay(self.encrypted(node, id)),
                None => Kind::Overlay(self.overlay(node, id)),
                // The network segment itself delivers packets to its members.
                Some(Segment::Macvlan { parent, mode }) => {
                    Kind::Macvlan(Macvlan { parent: Some(parent.clone()), mode: *mode })
                }
                Some(Segment::Ipvlan { parent, mode }) => {
                    Kind::Ipvlan(Ipvlan { parent: Some(parent.clone()), mode: *mode })
                }
                Some(Segment::Plugin(_)) => return None,
            },
        })
    }

    fn remote_members(
        &self,
        node: &NodeItem,
        id: NetworkId,
    ) -> impl Iterator<Item = &'a EndpointItem> {
        let here = node.id;
        let members = self.endpoints.values().copied();
        members.filter(move |member| member.network == id && member.node != here)
    }

    fn overlay(&self, node: &NodeItem, id: NetworkId) -> Overlay {
        let others = || self.remote_members(node, id);
        Overlay::Plain(Plain {
            remotes: others()
                .map(|member| Remote {
                    addresses: member.addresses.clone(),
                    mac: weft_overlay::Mac(member.mac),
                    vtep: member.vtep,
                })
                .collect(),
            peers: others().map(|member| member.vtep).collect(),
        })
    }

    /// Returns the VTEPs that this node accepts packets from.
    pub fn members(&self) -> BTreeSet<IpAddr> {
        self.cluster.map(|cluster| BTreeSet::clone(&cluster.members)).unwrap_or_default()
    }
}

fn services_in(items: &ServiceItems) -> impl Iterator<Item = (ServiceId, &Arc<ServiceItem>)> {
    items.iter().filter_map(|entry| match entry {
        (Key::Service(id), Item::Service(service)) => Some((*id, service)),
        _ => None,
    })
}

/// Returns the data plane's key of a cluster network.
pub(crate) fn network_key(id: NetworkId, item: &NetworkItem) -> NetworkKey {
    item.vni.map_or_else(|| key_without_vni(id), NetworkKey::Vni)
}

/// Returns the data plane's key of a network without VNI, of this node or the cluster.
pub(crate) fn key_without_vni(id: NetworkId) -> NetworkKey {
    let (digits, mut first) = (id.short(), [0; 6]);
    for (byte, at) in first.iter_mut().zip((0..).step_by(2)) {
        *byte = u8::from_str_radix(&digits[at..at + 2], 16).expect("an ID is hex digits");
    }
    NetworkKey::Local(first)
}

/// Returns each address with the prefix length of its subnet.
pub(crate) fn with_prefixes(addresses: &[IpAddr], network: &NetworkItem) -> Vec<IpNet> {
    addresses
        .iter()
        .filter_map(|address| {
            let (cidr, _) = network.subnets.iter().find(|(cidr, _)| cidr.contains(address))?;
            IpNet::new(*address, cidr.prefix_len()).ok()
        })
        .collect()
}
