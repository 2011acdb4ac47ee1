//! Assignments: the part of the cluster's state that one node needs, and the changes between two
//! revisions of it.
//!
//! A node only learns about the networks it is part of. Names used elsewhere in the cluster are
//! sent as keyed hashes, so that the node can tell that a name exists without learning it.

mod change;
mod copies;
mod device;
mod discovery;
mod fault;
mod group;
mod ingress;
mod interfaces;
mod items;
mod labels;
mod paths;
mod policy;
mod relays;
mod route;
mod services;
mod volume_move;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

pub use self::{
    change::{Change, Patch},
    discovery::{Site, UnplacedItem},
    fault::{FaultItem, FaultedNode},
    group::Group,
    ingress::GatewayItem,
    interfaces::InterfacesItem,
    items::Items,
    labels::{ServiceLabels, label_hash, label_key},
    paths::AddressItem,
    policy::PolicyItem,
    relays::{RELAYS_MAX, ReachItem, RelayingItem},
    route::{HostItem, RoutesItem},
    services::{ServiceGroups, ServiceItems},
    volume_move::MoveItem,
};
use crate::{
    fault::FaultId,
    id::{AttachmentId, ClusterId, MoveId, NetworkId, NodeId, ServiceId, TaskId},
    object::{
        CopyStatus, ExternalAttachment, Holder, Network, Node, NodeState, Service, Task, VolumeMark,
    },
    root::RootsItem,
    schema::is_default,
    secret::{SecretData, SecretVersion},
    spec::{
        Driver, EndpointMode, IpvlanMode, MacvlanMode, NamedPort, Near, Role, Scope, ServicePort,
        rules::NetworkRules,
    },
    stack,
    state::State,
    task_state::{Desired, TaskState},
    tunnel::NodeKey,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Key {
    /// Settings shared by all nodes.
    Cluster,
    /// The receiving node.
    Node,
    /// A network that the node is part of.
    Network(NetworkId),
    /// A service with a name on one of these networks.
    Service(ServiceId),
    /// Another node that shares an encrypted network with this one.
    Peer(NodeId),
    /// A member of one of these networks, on any node.
    Endpoint(AttachmentId),
    /// A future member of one of these networks.
    Unplaced(AttachmentId),
    Task(TaskId),
    /// Content of a secret or config that a starting task of the node needs.
    Secret(SecretVersion),
    /// Content for one task alone, such as an expanded template, by its index in the task's secrets.
    TaskSecret(TaskId, usize),
    /// An external network namespace on the node.
    #[serde(rename = "Foreign")]
    External(AttachmentId),
    /// A fault that concerns the node or its tasks.
    Fault(FaultId),
    /// A move of volumes from or to the node.
    Move(MoveId),
    /// The routes of a service, if the node serves routes.
    Routes(ServiceId),
    /// A host of these routes, by its [`label_hash`].
    Host(u64),
}

/// An object that a node needs to know.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Item {
    Cluster(ClusterItem),
    Node(NodeItem),
    Network(NetworkItem),
    Service(Arc<ServiceItem>),
    Peer(PeerItem),
    Endpoint(Arc<EndpointItem>),
    Unplaced(UnplacedItem),
    Task(Arc<Task>),
    /// The content, or the reason why there is none. Never written to the node's disk.
    Secret(Result<SecretData, String>),
    #[serde(rename = "Foreign")]
    External(Arc<ExternalAttachment>),
    Fault(Arc<FaultItem>),
    Move(Arc<MoveItem>),
    Routes(RoutesItem),
    Host(HostItem),
}

/// Settings shared by all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterItem {
    pub id: ClusterId,
    pub data_path_port: u16,
    /// First UDP port of WireGuard.
    #[serde(default = "wireguard_port")]
    pub wireguard_port: u16,
    /// VTEPs of all nodes. VXLAN packets from other addresses are dropped.
    pub members: Arc<BTreeSet<IpAddr>>,
    /// The other addresses of all nodes, for egress rules, except for those in `interfaces`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub host_addresses: Arc<BTreeSet<IpAddr>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub interfaces: BTreeMap<NodeId, InterfacesItem>,
    /// Addresses of all nodes, if one of them has a public address.
    #[serde(default, skip_serializing_if = "is_default")]
    pub addresses: BTreeMap<NodeId, AddressItem>,
    /// Announced VTEPs of the nodes that plain overlay networks do not reach.
    #[serde(default, skip_serializing_if = "is_default")]
    pub no_vxlan: BTreeSet<IpAddr>,
    /// Addresses of the managers, to reconnect when the current one fails.
    pub managers: BTreeSet<SocketAddr>,
    /// The only nodes whose certificates count as those of managers; empty if the leader is of a
    /// release that does not send them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub manager_ids: BTreeSet<NodeId>,
    /// Hashes ([`label_hash`]) of all names in use in the cluster.
    pub labels: Arc<BTreeSet<u64>>,
    /// Serial numbers of revoked client certificates that have not expired.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub revoked_clients: BTreeSet<String>,
    /// Root certificates, once the first one has been or is being replaced.
    #[serde(default, skip_serializing_if = "is_default")]
    pub roots: Option<RootsItem>,
}

/// The receiving node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeItem {
    pub id: NodeId,
    pub role: Role,
    /// VTEP address.
    pub data_path: IpAddr,
    /// Number of the node, unique in the cluster.
    #[serde(default)]
    pub number: u64,
    /// WireGuard keys that the node must have, once it has reported one.
    #[serde(default)]
    pub tunnel: Option<TunnelItem>,
    /// The volumes that are bound to the node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub volumes: BTreeMap<String, VolumeMark>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub copies: BTreeMap<String, CopyStatus>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub relaying: Option<Arc<RelayingItem>>,
    /// Endpoints with one of these [sites](EndpointItem::site) are near.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sites: BTreeSet<Site>,
    /// The services of the node's tasks that [stop in turn](Service::stops_in_turn).
    #[serde(default, skip_serializing_if = "is_default")]
    pub databases: BTreeSet<ServiceId>,
}

/// WireGuard keys of the receiving node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TunnelItem {
    /// Key generations, the one to send with first. The node creates and reports a missing one.
    pub generations: Vec<u64>,
}

/// Another node that shares an encrypted network with the receiving one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerItem {
    pub number: u64,
    /// Host name, for messages.
    pub hostname: String,
    /// Address to send to until packets arrive from another one.
    pub endpoint: IpAddr,
    /// Number of parallel tunnels.
    pub lanes: u16,
    /// Public keys, the one to send to first.
    pub keys: Vec<NodeKey>,
}

/// A network that the node is part of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkItem {
    pub name: String,
    /// VNI, for overlays only.
    pub vni: Option<u32>,
    /// Prefix and gateway of each subnet.
    pub subnets: Vec<(IpNet, IpAddr)>,
    /// Whether external access is disabled.
    pub internal: bool,
    pub mtu: Option<u32>,
    /// Connection between the members; `None` for an overlay.
    #[serde(default)]
    pub segment: Option<Segment>,
    /// Whether traffic between nodes is encrypted.
    #[serde(default)]
    pub encrypted: bool,
    /// Whether members with `NET_ADMIN` may use any address.
    #[serde(default, skip_serializing_if = "is_default")]
    pub routers: bool,
    /// The nodes, on an ingress network.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ingress: Option<BTreeMap<NodeId, GatewayItem>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub policies: Vec<PolicyItem>,
}

/// A connection that Weft does not make: a physical segment, reached through a device that every
/// node has, or the network of a plugin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Segment {
    /// Members have their own MAC addresses.
    Macvlan {
        /// Parent device on the node.
        parent: String,
        /// How members on the same node reach each other.
        mode: MacvlanMode,
    },
    /// Members share the MAC address of the parent device.
    Ipvlan {
        /// Parent device on the node.
        parent: String,
        /// Layer at which packets are assigned to members.
        mode: IpvlanMode,
    },
    /// A plugin provides the interfaces.
    Plugin(PluginItem),
}

/// Settings for the driver of a network on each node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginItem {
    pub name: String,
    /// Whether the driver has scope global, and is told of the nodes.
    pub global: bool,
    /// Options of the user, and those that the driver has added at the leader.
    pub options: BTreeMap<String, String>,
    /// Address space of the subnets, if they are from a plugin.
    pub space: Option<String>,
    pub auxiliary: Vec<(String, IpAddr)>,
}

impl PluginItem {
    /// Returns the settings of a network whose driver is a plugin.
    pub fn of(network: &Network) -> Option<Self> {
        let allocation = network.allocation.as_deref();
        let driver = allocation.and_then(|it| it.driver.as_ref());
        let options =
            network.spec.options.iter().chain(driver.into_iter().flat_map(|it| &it.options));
        Some(Self {
            name: network.spec.plugin.clone()?,
            global: driver.is_some(),
            options: options.map(|(key, value)| (key.clone(), value.clone())).collect(),
            space: allocation.and_then(|it| Some(it.pools.first()?.space.clone())),
            auxiliary: network.subnets.iter().flat_map(|it| it.auxiliary.clone()).collect(),
        })
    }
}

impl Segment {
    /// Returns the segment of a cluster network, or `None` for an overlay.
    fn of(network: &Network) -> Option<Self> {
        let spec = &network.spec;
        let parent = || spec.parent().map(ToOwned::to_owned);
        match spec.driver {
            Driver::Macvlan => Some(Self::Macvlan { parent: parent()?, mode: spec.macvlan_mode() }),
            Driver::Ipvlan => Some(Self::Ipvlan { parent: parent()?, mode: spec.ipvlan_mode() }),
            Driver::Plugin => PluginItem::of(network).map(Self::Plugin),
            Driver::Overlay | Driver::Bridge | Driver::Host | Driver::Null | Driver::Ovs => None,
        }
    }
}

/// A service with a name on one of the node's networks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceItem {
    pub name: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub stack: Option<String>,
    /// How DNS queries for the name are answered.
    pub endpoint_mode: EndpointMode,
    /// Aliases and virtual addresses on each of the node's networks.
    pub networks: BTreeMap<NetworkId, ServiceNames>,
    /// Ports for SRV records.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ports: Vec<NamedPort>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub prefer_near: Option<Near>,
    /// The service for which this one runs a single command.
    #[serde(default, skip_serializing_if = "is_default")]
    pub one_off: Option<ServiceId>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub primary_alias: Option<PrimaryAlias>,
}

/// The only name of a service that leads to its virtual address. The others list its tasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimaryAlias {
    pub name: String,
    /// Whether other services may have the primary, so that this one answers only while it has.
    pub is_shared: bool,
}

/// Aliases and virtual addresses of a service on one network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceNames {
    pub aliases: Vec<String>,
    /// Virtual addresses; empty in dnsrr mode.
    pub vips: Vec<IpAddr>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub audience: Audience,
}

/// The clients outside of a service's stack that find it by its aliases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Audience {
    #[default]
    All,
    /// Those that find nothing else under the name.
    Last,
    Nobody,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointItem {
    pub network: NetworkId,
    /// One address per IP family.
    pub addresses: Vec<IpAddr>,
    /// MAC address, derived from the addresses.
    pub mac: [u8; 6],
    pub node: NodeId,
    /// VTEP of that node.
    pub vtep: IpAddr,
    /// Service whose name also resolves to this endpoint.
    pub service: Option<ServiceId>,
    /// DNS names of the endpoint, the canonical one first.
    pub names: Vec<String>,
    /// Whether DNS and VIPs include the endpoint.
    pub visible: Visibility,
    /// Published ports that lead to the endpoint from the receiving node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ports: Vec<ServicePort>,
    /// Whether the endpoint is a running task on an overlay, and its node has stopped sending heartbeats.
    #[serde(default, skip_serializing_if = "is_default")]
    pub silent: bool,
    /// Whether the endpoint is a task whose container is started but not ready.
    #[serde(default, skip_serializing_if = "is_default")]
    pub starting: bool,
    /// Whether the name of the service leads to this starting task while no other serves.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_fallback: bool,
    /// For a task of a service with a primary check: whether virtual addresses lead to it, whatever
    /// its visibility.
    #[serde(default, skip_serializing_if = "is_default")]
    pub primary: Option<bool>,
    /// Whether the endpoint is a task that should run, of a service with named ports, or one with the
    /// addresses that its slot keeps. Its names exist whatever its state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expected: bool,
    /// Place of the endpoint, if its service prefers near tasks.
    #[serde(default, skip_serializing_if = "is_default")]
    pub site: Option<Site>,
    /// On an ingress network: the IPv4 subnets of the task's other overlays. The task cannot answer
    /// a client that has an address in one of them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub other_subnets: Vec<IpNet>,
    /// Host name that was set for the container. The dispatcher adds those from templates.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hostname: String,
    /// Whether that is the name of its node, which other services must still find in their LAN. The
    /// dispatcher sets it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_node_name: bool,
    /// The rules of a task, if they are enforced.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rules: Option<Arc<NetworkRules>>,
}

/// Whether DNS and VIPs include an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Visibility {
    /// Not ready, shutting down, or on an unreachable node.
    Hidden,
    /// Running.
    Shown,
    /// Gets no new connections, but keeps those that it has.
    Draining,
}

/// Everything that one node needs to know at a revision of the state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Assignments {
    /// Revision of the state that this was computed from.
    pub revision: u64,
    pub items: Items,
}

fn wireguard_port() -> u16 {
    crate::tunnel::WIREGUARD_PORT
}

fn service_item(service: &Service, is_known: impl Fn(NetworkId) -> bool) -> (Key, Item) {
    let known = service.spec.networks.iter().filter(|usage| is_known(usage.network));
    let networks = known.map(|usage| {
        let vips = service.vips.get(&usage.network).cloned().unwrap_or_default();
        let container = &service.spec.container;
        let is_foreign = container
            .listed(crate::team::FOREIGN_NETWORKS)
            .any(|id| id.parse().ok() == Some(usage.network));
        let audience = match container.is_confined() {
            true if is_foreign => Audience::Nobody,
            true => Audience::Last,
            false => Audience::All,
        };
        (usage.network, ServiceNames { aliases: usage.aliases.clone(), vips, audience })
    });
    let item = ServiceItem {
        name: service.spec.name.clone(),
        stack: stack::name(&service.spec.labels).map(str::to_owned),
        endpoint_mode: service.spec.endpoint_mode,
        networks: networks.collect(),
        ports: service.spec.listed_ports(),
        prefer_near: service.spec.prefer_near.clone(),
        one_off: service.spec.container.one_off,
        primary_alias: (!service.spec.primary_alias.is_empty()).then(|| PrimaryAlias {
            name: service.spec.primary_alias.clone(),
            is_shared: !service.spec.member_of.is_empty(),
        }),
    };
    (Key::Service(service.id), Item::Service(Arc::new(item)))
}

fn peer_item(node: &Node) -> Option<PeerItem> {
    let tunnel = node.tunnel.as_ref()?;
    Some(PeerItem {
        number: node.number,
        hostname: node.description.hostname.clone(),
        endpoint: node.description.data_path,
        lanes: tunnel.lanes,
        keys: tunnel.keys(),
    })
}

impl State {
    /// Returns the assignments of `node` without those of its [groups](Self::groups).
    /// Unchanged members are taken from the node's assignments in an `earlier` state.
    pub fn own_assignments(
        &self,
        node: NodeId,
        earlier: Option<(&Self, &Assignments)>,
    ) -> Assignments {
        let mut items = BTreeMap::new();
        if let Some(own) = self.node(node) {
            let (tunnel, peers) = (own.tunnel.as_ref(), self.peers(node));
            let item = NodeItem {
                id: node,
                role: own.spec.role,
                data_path: own.description.data_path,
                number: own.number,
                tunnel: tunnel.map(|tunnel| TunnelItem { generations: tunnel.generations() }),
                volumes: self
                    .bindings_to(node)
                    .filter(|it| !it.is_path())
                    .map(|it| (it.name.clone(), it.mark))
                    .collect(),
                copies: self.copies_on(own),
                relaying: self.relaying_item(own, &peers),
                sites: self.sites(own),
                databases: self.databases_on(node),
            };
            items.insert(Key::Node, Item::Node(item));
            self.add_networks(node, &mut items);
            self.add_peers(peers, &mut items);
            self.add_ingress(own, earlier, &mut items);
            self.add_routes(own, &mut items);
            self.add_faults(node, &mut items);
            self.add_moves(node, &mut items);
            // A task stays assigned until it is deleted from the state, so that its logs can be
            // read.
            for task in self.tasks_on(node) {
                items.insert(Key::Task(task.id), Item::Task(Arc::clone(task)));
            }
            for external in self.externals().filter(|external| external.node == node) {
                items.insert(Key::External(external.id), Item::External(Arc::clone(external)));
            }
        }
        Assignments { revision: self.revision(), items: items.into_iter().collect() }
    }

    pub fn cluster_item(&self, labels: &ServiceLabels) -> Option<(Key, Item)> {
        let cluster = self.cluster()?;
        let external = self
            .externals()
            .flat_map(|external| std::iter::once(&external.name).chain(&external.aliases));
        let closed = self.nodes_without_vxlan();
        let key = label_key(cluster.id);
        let external = external.map(|label| labels::keyed_hash(&key, label));
        let (host_addresses, interfaces) = self.interface_items();
        let item = ClusterItem {
            revoked_clients: self.revoked_clients().cloned().collect(),
            id: cluster.id,
            data_path_port: cluster.spec.data_path_port,
            wireguard_port: cluster.spec.wireguard_port,
            members: Arc::new(self.nodes().map(|node| node.description.data_path).collect()),
            host_addresses: Arc::new(host_addresses),
            interfaces,
            addresses: self.address_items(),
            no_vxlan: closed.map(|node| node.description.data_path).collect(),
            managers: self.manager_nodes().map(|node| node.description.address).collect(),
            manager_ids: self.manager_nodes().map(|node| node.id).collect(),
            labels: labels.with(external),
            roots: cluster.roots(),
        };
        Some((Key::Cluster, Item::Cluster(item)))
    }

    fn add_networks(&self, node: NodeId, items: &mut BTreeMap<Key, Item>) {
        let attached = self.attachments_on(node).map(|attachment| attachment.network);
        let ingress = self.active_ingress_networks().map(|network| network.id);
        let here: BTreeSet<NetworkId> = attached.chain(ingress).collect();
        for network in here.iter().filter_map(|id| self.network(*id)) {
            // Node-local networks are not managed by the cluster.
            if network.spec.scope() == Scope::Local {
                continue;
            }
            let item = NetworkItem {
                name: network.spec.name.clone(),
                vni: network.vni,
                subnets: network.subnets.iter().map(|s| (s.cidr, s.gateway)).collect(),
                internal: network.spec.internal,
                mtu: network.spec.mtu(),
                segment: Segment::of(network),
                encrypted: network.encrypted,
                routers: network.spec.routers() == Some(true) && !network.spec.ingress,
                ingress: None,
                policies: self.policy_items(network),
            };
            items.insert(Key::Network(network.id), Item::Network(item));
        }
        for network in self.active_ingress_networks() {
            items.extend(self.group_items(Group::Services(network.id)));
        }
        // The members of the default network cannot reach each other, so a node needs only its own.
        if let Some(default) = self.default_network() {
            let own = self.attachments_on(node).filter(|member| member.network == default.id);
            items.extend(own.filter_map(|member| self.member_item(member)));
        }
        // The services on one network are the same for all nodes, and in its group.
        let services = here.iter().flat_map(|network| self.services_also_on(*network));
        items.extend(services.map(|service| service_item(service, |id| here.contains(&id))));
    }

    /// Adds the nodes that share an encrypted network with this one and have reported their keys.
    fn add_peers(&self, peers: BTreeSet<NodeId>, items: &mut BTreeMap<Key, Item>) {
        for other in peers {
            if let Some(item) = self.node(other).and_then(|other| peer_item(other)) {
                items.insert(Key::Peer(other), Item::Peer(item));
            }
        }
    }

    fn endpoint_item(&self, attachment: &crate::Attachment) -> Option<EndpointItem> {
        let node = self.node(attachment.node?)?;
        let (service, names, hostname, wanted) = match attachment.holder {
            Holder::Task(task) => {
                let task = self.task(task)?;
                let mut names =
                    vec![task.container_name(), task.name(), task.id.short(), task.host_name()];
                names.extend(task.inherits.map(|first| first.short()));
                (
                    Some(task.service),
                    names,
                    &task.container.hostname,
                    task.desired == Desired::Running,
                )
            }
            Holder::External(id) => {
                let external = self.external(id)?;
                let mut names = vec![external.name.clone(), id.short()];
                names.extend(external.aliases.iter().cloned());
                (external.service, names, &external.hostname, true)
            }
            // Containers of `weft run` are never in the cluster's state.
            Holder::Container(_) => return None,
        };
        let visible = match self.is_visible(attachment.holder) {
            true if wanted => Visibility::Shown,
            _ if self.keeps_connections(attachment.holder, node) => Visibility::Draining,
            true | false => Visibility::Hidden,
        };
        let runs = |id| self.task(id).is_some_and(|it| it.status.state == TaskState::Running);
        let silent = node.state == NodeState::Silent
            && (!node.spec.may_drop_out() || node.is_stopped())
            && self.network(attachment.network).is_some_and(|network| network.vni.is_some())
            && matches!(attachment.holder, Holder::Task(task) if runs(task));
        let starts = |id| self.task(id).is_some_and(|task| task.awaits_readiness());
        let starting =
            node.in_touch() && matches!(attachment.holder, Holder::Task(task) if starts(task));
        // In Compose, a name leads to its container whatever its health. The members of a cluster that
        // have one service each need that to become healthy.
        let is_fallback = starting
            && service.and_then(|id| self.service(id)).is_some_and(|service| {
                (service.spec.in_project || !service.spec.member_of.is_empty())
                    && service.spec.mode.replicas() == Some(1)
            });
        Some(EndpointItem {
            network: attachment.network,
            addresses: attachment.addresses.clone(),
            mac: attachment.mac,
            node: node.id,
            vtep: node.description.data_path,
            service,
            names,
            visible,
            ports: Vec::new(),
            silent,
            starting,
            is_fallback,
            primary: match attachment.holder {
                Holder::Task(task) => self.is_primary(self.task(task)?),
                Holder::External(_) | Holder::Container(_) => None,
            },
            expected: self.expected_task(attachment).is_some(),
            site: service.and_then(|service| self.site(service, node)),
            other_subnets: Vec::new(),
            hostname: hostname.clone(),
            has_node_name: false,
            rules: match attachment.holder {
                Holder::Task(task) => self.rules_of(self.task(task)?),
                Holder::External(_) | Holder::Container(_) => {
                    service.and_then(|id| self.rules_of_attachment(self.service(id)?))
                }
            },
        })
    }
}
