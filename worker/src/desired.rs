//! Translation of the assignments for this node's kernel and DNS. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
};

use ipnet::IpNet;
use weft_dns::{NetworkNames, RemoteNameFilter, Synced, Zones};
use weft_model::{
    Assignments, AttachmentId, NetworkId, NodeId, ServiceId, Task, TaskId,
    assignments::{
        ClusterItem, EndpointItem, Item, Key, NetworkItem, NodeItem, PeerItem, Segment,
        ServiceItem, Visibility, label_key,
    },
    object::{Foreign, Holder},
    spec::{Driver, EndpointMode},
};
use weft_overlay::{
    Dataplane, Ipvlan, Kind, Macvlan, Netns, NetnsRef, Network, NetworkKey, Overlay, Plain, Port,
    Remote, Report, Sandbox, Subnet, Underlay, kernel::KernelError,
};

mod ingress;
mod policy;
mod tunnel;

/// Local properties of a sandbox, which the managers do not know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalSandbox {
    /// Path of the network namespace.
    pub netns: PathBuf,
    /// Port of its DNS server on 127.0.0.11.
    pub dns_port: Option<u16>,
    /// Attachments, in the order of its interfaces.
    pub attachments: Vec<AttachmentId>,
    /// Names of its interfaces, if chosen by the user.
    pub ifnames: Vec<String>,
    /// Whether Weft sets its default routes.
    pub default_gateway: bool,
}

/// Sandboxes of this node.
pub type LocalSandboxes = BTreeMap<Holder, LocalSandbox>;

/// Prefix in [`key_of`] for external namespaces.
const FOREIGN: &str = "foreign-";
/// Prefix in [`key_of`] for containers of `weft run`.
const CONTAINER: &str = "container-";

/// Returns the key of a sandbox in the data plane and the DNS server.
pub fn key_of(holder: Holder) -> String {
    match holder {
        Holder::Task(task) => task.to_string(),
        Holder::Foreign(id) => format!("{FOREIGN}{id}"),
        Holder::Container(id) => format!("{CONTAINER}{id}"),
    }
}

/// Parses the key of a sandbox.
pub fn holder_of(key: &str) -> Option<Holder> {
    if let Some(id) = key.strip_prefix(FOREIGN) {
        return id.parse().ok().map(Holder::Foreign);
    }
    match key.strip_prefix(CONTAINER) {
        Some(id) => id.parse().ok().map(Holder::Container),
        None => key.parse().ok().map(Holder::Task),
    }
}

/// The assignments, indexed by type.
#[derive(Default)]
pub struct AssignmentIndex<'a> {
    /// Settings for all nodes.
    pub cluster: Option<&'a ClusterItem>,
    /// This node.
    pub node: Option<&'a NodeItem>,
    /// Networks of this node.
    pub networks: BTreeMap<NetworkId, &'a NetworkItem>,
    /// Services with a name on these networks.
    pub services: BTreeMap<ServiceId, &'a ServiceItem>,
    /// Members of these networks.
    pub endpoints: BTreeMap<AttachmentId, &'a EndpointItem>,
    /// Nodes that share an encrypted network with this one.
    pub peers: BTreeMap<NodeId, &'a PeerItem>,
    /// Tasks of this node.
    pub tasks: BTreeMap<TaskId, &'a Task>,
    /// External namespaces on this node.
    pub foreigners: BTreeMap<AttachmentId, &'a Foreign>,
    /// Addresses of the tasks that take part in DNS and VIPs.
    visible: BTreeMap<(ServiceId, NetworkId), Vec<IpAddr>>,
}

impl<'a> AssignmentIndex<'a> {
    /// Indexes the assignments. Items whose type does not match their key are ignored.
    pub fn new(assignments: &'a Assignments) -> Self {
        let mut sorted = Self::default();
        for (key, item) in &assignments.items {
            match (key, item) {
                (Key::Cluster, Item::Cluster(item)) => sorted.cluster = Some(item),
                (Key::Node, Item::Node(item)) => sorted.node = Some(item),
                (Key::Network(id), Item::Network(item)) => {
                    sorted.networks.insert(*id, item);
                }
                (Key::Service(id), Item::Service(item)) => {
                    sorted.services.insert(*id, item);
                }
                (Key::Peer(id), Item::Peer(item)) => {
                    sorted.peers.insert(*id, item);
                }
                (Key::Endpoint(id), Item::Endpoint(item)) => {
                    sorted.endpoints.insert(*id, item);
                    if let (Some(service), Visibility::Shown) = (item.service, item.visible) {
                        sorted
                            .visible
                            .entry((service, item.network))
                            .or_default()
                            .extend(&item.addresses);
                    }
                }
                (Key::Task(id), Item::Task(item)) => {
                    sorted.tasks.insert(*id, item);
                }
                (Key::Foreign(id), Item::Foreign(item)) => {
                    sorted.foreigners.insert(*id, item);
                }
                (
                    Key::Cluster
                    | Key::Node
                    | Key::Network(_)
                    | Key::Service(_)
                    | Key::Peer(_)
                    | Key::Endpoint(_)
                    | Key::Task(_)
                    | Key::Secret(_)
                    | Key::TaskSecret(..)
                    | Key::Foreign(_),
                    _,
                ) => {}
            }
        }
        sorted
    }

    /// Returns a member of a network, and that network.
    pub(crate) fn member(&self, id: AttachmentId) -> Option<(&'a EndpointItem, &'a NetworkItem)> {
        let member = *self.endpoints.get(&id)?;
        Some((member, *self.networks.get(&member.network)?))
    }

    /// Returns the desired state of the kernel.
    pub fn dataplane(&self, sandboxes: &LocalSandboxes) -> Dataplane {
        let (Some(cluster), Some(node)) = (self.cluster, self.node) else {
            return Dataplane::default();
        };
        let underlay = Underlay {
            vtep: node.data_path,
            port: cluster.data_path_port,
            members: cluster.members.clone(),
        };
        let networks = self
            .networks
            .iter()
            .map(|(id, network)| (network_key(*id, network), self.network(node, *id, network)))
            .collect();
        let sandboxes = sandboxes
            .iter()
            .filter(|(holder, _)| !matches!(holder, Holder::Container(_)))
            .map(|(holder, sandbox)| (key_of(*holder), self.sandbox(sandbox)))
            .collect();
        let mut plane = Dataplane {
            underlay: Some(underlay),
            networks,
            sandboxes,
            draining: self.draining(),
            protected: self.protected(node.id),
            ..Dataplane::default()
        };
        self.add_ingress(node.id, &mut plane);
        plane
    }

    fn network(&self, node: &NodeItem, id: NetworkId, item: &NetworkItem) -> Network {
        Network {
            id: id.to_string(),
            subnets: item
                .subnets
                .iter()
                .map(|(cidr, gateway)| Subnet { cidr: *cidr, gateway: *gateway })
                .collect(),
            internal: item.internal,
            mtu: item.mtu,
            kind: match &item.segment {
                None if item.encrypted => Kind::Overlay(self.encrypted(node, id)),
                None => Kind::Overlay(self.overlay(node, id)),
                // The network segment itself delivers packets to its members.
                Some(Segment::Macvlan { parent, mode }) => {
                    Kind::Macvlan(Macvlan { parent: Some(parent.clone()), mode: *mode })
                }
                Some(Segment::Ipvlan { parent, mode }) => {
                    Kind::Ipvlan(Ipvlan { parent: Some(parent.clone()), mode: *mode })
                }
            },
        }
    }

    /// Returns the members of a network on other nodes.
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

    fn sandbox(&self, local: &LocalSandbox) -> Sandbox {
        let mut attachments = BTreeMap::new();
        let mut vips = BTreeMap::new();
        for (index, id) in local.attachments.iter().enumerate() {
            let Some((endpoint, network)) = self.member(*id) else { continue };
            let chosen = local.ifnames.get(index).cloned();
            // An external namespace keeps its default route when it joins further networks.
            let rank = if chosen.is_some() { index as u32 } else { 0 };
            let port = Port {
                ifname: chosen.unwrap_or_else(|| format!("eth{index}")),
                mac: weft_overlay::Mac(endpoint.mac),
                addresses: with_prefixes(&endpoint.addresses, network),
                default_gateway: local.default_gateway && !network.internal,
                // With equal ranks, whatever the order of interfaces, the lowest VNI provides the
                // default route, and a network without VNI only if there is no other.
                rank,
            };
            attachments.insert(network_key(endpoint.network, network), port);
            self.add_vips(endpoint.network, &mut vips);
        }
        Sandbox {
            netns: NetnsRef(local.netns.clone()),
            attachments,
            vips,
            dns_port: local.dns_port,
        }
    }

    pub(crate) fn add_vips(&self, network: NetworkId, vips: &mut BTreeMap<IpAddr, Vec<IpAddr>>) {
        for (id, service) in &self.services {
            let Some(names) = service.networks.get(&network) else { continue };
            let backends = self.visible(*id, network);
            for vip in &names.vips {
                let same_family = |address: &&IpAddr| address.is_ipv4() == vip.is_ipv4();
                vips.insert(*vip, backends.iter().filter(same_family).copied().collect());
            }
        }
    }

    fn visible(&self, service: ServiceId, network: NetworkId) -> &[IpAddr] {
        self.visible.get(&(service, network)).map_or(&[], Vec::as_slice)
    }

    /// Returns all DNS names: those of the cluster and `own` ones. Without assignments, `synced`
    /// tells whether they are complete.
    pub fn zones(&self, own: Vec<NetworkNames>, synced: Synced) -> Zones {
        let Some(cluster) = self.cluster else {
            return Zones::new(own, RemoteNameFilter::default(), synced);
        };
        let remote_names = RemoteNameFilter::new(label_key(cluster.id), cluster.labels.clone());
        let networks = self.networks.iter().map(|(id, item)| self.names(*id, item));
        Zones::new(networks.chain(own), remote_names, Synced::Complete)
    }

    /// Returns the names on a network. A name whose holders are all hidden is kept without
    /// addresses, so that it is not forwarded to other servers.
    fn names(&self, id: NetworkId, item: &NetworkItem) -> NetworkNames {
        let mut names: BTreeMap<String, Vec<IpAddr>> = BTreeMap::new();
        let mut reverse = BTreeMap::new();
        for member in self.endpoints.values().filter(|member| member.network == id) {
            let visible = member.visible == Visibility::Shown;
            for name in &member.names {
                let entry = names.entry(name.to_ascii_lowercase()).or_default();
                if visible {
                    entry.extend(&member.addresses);
                }
            }
            if let Some(name) = member.names.first().filter(|_| visible) {
                let full = format!("{name}.{}", item.name);
                reverse.extend(member.addresses.iter().map(|address| (*address, full.clone())));
            }
        }
        for (service, described) in &self.services {
            let Some(here) = described.networks.get(&id) else { continue };
            let tasks = self.visible(*service, id);
            let answer = match described.endpoint_mode {
                EndpointMode::Vip => &here.vips,
                EndpointMode::Dnsrr => tasks,
            };
            for name in std::iter::once(&described.name).chain(&here.aliases) {
                let name = name.to_ascii_lowercase();
                names.entry(format!("tasks.{name}")).or_default().extend(tasks);
                names.entry(name).or_default().extend(answer);
            }
            let full = format!("{}.{}", described.name, item.name);
            reverse.extend(here.vips.iter().map(|address| (*address, full.clone())));
        }
        NetworkNames {
            key: id.to_string(),
            name: item.name.clone(),
            subnets: item.subnets.iter().map(|(cidr, _)| *cidr).collect(),
            names,
            reverse,
        }
    }

    /// Returns the networks of a sandbox in the order of its attachments, and whether it has
    /// external access.
    pub fn membership(&self, attachments: &[AttachmentId]) -> (Vec<String>, bool) {
        let members = attachments.iter().filter_map(|id| self.endpoints.get(id));
        let networks: Vec<_> = members.map(|member| member.network).collect();
        let outside =
            networks.iter().filter_map(|id| self.networks.get(id)).any(|network| !network.internal);
        (networks.iter().map(ToString::to_string).collect(), outside)
    }

    /// Returns the VTEPs that this node accepts packets from.
    pub fn members(&self) -> BTreeSet<IpAddr> {
        self.cluster.map(|cluster| cluster.members.clone()).unwrap_or_default()
    }
}

/// Returns the errors of sandboxes by key. If a host device is missing, the error names the network
/// that uses it; `name_of` returns the name of a network by its ID.
pub(crate) fn sandbox_errors(
    desired: &Dataplane,
    report: &Report,
    name_of: impl Fn(&str) -> Option<String>,
) -> BTreeMap<String, String> {
    let mut sandbox_errors = report.troubled();
    for failure in &report.failed {
        let (Netns::Sandbox(key), KernelError::NoLink { name: missing }) =
            (&failure.op.netns, &failure.error)
        else {
            continue;
        };
        let on = |network: &NetworkKey| {
            let network = desired.networks.get(network)?;
            let (driver, parent) = match &network.kind {
                Kind::Macvlan(macvlan) => (Driver::Macvlan, &macvlan.parent),
                Kind::Ipvlan(ipvlan) => (Driver::Ipvlan, &ipvlan.parent),
                Kind::Overlay(_) | Kind::Bridge(_) | Kind::Ovs(_) => return None,
            };
            (parent.as_ref() == Some(missing)).then(|| {
                let name = name_of(&network.id).unwrap_or_else(|| network.id.clone());
                format!("{} network {name}: no device {missing}", driver.word())
            })
        };
        let networks = desired.sandboxes.get(key).map(|sandbox| sandbox.attachments.keys());
        if let Some(why) = networks.and_then(|mut networks| networks.find_map(on)) {
            sandbox_errors.insert(key.clone(), why);
        }
    }
    sandbox_errors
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
