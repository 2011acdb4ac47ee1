//! Networks.

use std::collections::BTreeMap;

use weft_proto::v1;

use super::{Trunc, address, label_text, meta::Meta, of_family};
use crate::{
    lenient,
    object::Labels,
    objects,
    read::Ordered,
    report::Report,
    row::{Columns, Row},
};

/// `weft network ls`
pub const COLUMNS: Columns = Columns {
    shown: &[("ID", "NETWORK ID"), ("Name", "NAME"), ("Driver", "DRIVER"), ("Scope", "SCOPE")],
    more: &[
        ("CreatedAt", "CREATED AT"),
        ("IPv4", "IPV4"),
        ("IPv6", "IPV6"),
        ("Internal", "INTERNAL"),
        ("Labels", "LABELS"),
    ],
    id: "ID",
};

pub(super) const DRIVERS: [&str; 7] =
    ["bridge", "host", "ipvlan", "macvlan", "null", "overlay", "ovs"];

/// Option of Docker's address manager for what Weft always does.
pub const SERIAL: &str = "com.docker.network.ipam.serial";
const VNI_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";

pub fn is_builtin(network: &v1::Network) -> bool {
    let is_reserved = |name| matches!(name, "bridge" | "host" | "none");
    network.spec.as_ref().is_some_and(|spec| spec.ingress || is_reserved(&spec.name))
}

/// Returns whether a user's network is known to have no container and no service.
pub fn is_unused(network: &v1::Network) -> bool {
    let is_empty = network.endpoints.is_empty() && network.vips.is_empty();
    is_empty && !network.members_omitted && !is_builtin(network)
}

/// Returns the scope; the default depends on the driver.
pub fn scope(spec: &v1::NetworkSpec) -> &str {
    match (spec.scope.as_str(), spec.driver.as_str()) {
        ("", "overlay") => "cluster",
        ("", _) => "local",
        (scope, _) => scope,
    }
}

pub fn row(network: &v1::Network, trunc: Trunc) -> Row {
    let spec = network.spec.clone().unwrap_or_default();
    let mut row = Row::new([
        ("CreatedAt", Meta::new(network.meta.as_ref()).created_at),
        ("Driver", spec.driver.clone()),
        ("ID", trunc.id(&network.id)),
        ("IPv4", "true".to_owned()),
        ("IPv6", has_v6(network, &spec).to_string()),
        ("Internal", spec.internal.to_string()),
        ("Labels", label_text(&spec.labels)),
        ("Name", spec.name.clone()),
        ("Scope", scope(&spec).to_owned()),
    ]);
    row.labels = spec.labels.clone();
    row
}

fn has_v6(network: &v1::Network, spec: &v1::NetworkSpec) -> bool {
    spec.ipv6 || network.ipam.iter().any(|config| config.subnet.contains(':'))
}

objects! {
    /// A network, and the request to create one.
    pub struct Network: Read {
        "Name" name: String,
        "Id" id: String,
        "Created" created: String [unsupported],
        "Scope" scope: String,
        "Driver" driver: String,
        "EnableIPv4" enable_ipv4: Option<bool>,
        "EnableIPv6" enable_ipv6: bool,
        "IPAM" ipam: Ipam,
        "Internal" internal: bool,
        "Attachable" attachable: bool,
        "Ingress" ingress: bool,
        "ConfigFrom" config_from: ConfigFrom [unsupported],
        "ConfigOnly" config_only: bool [unsupported],
        /// Unknown if this node does not have the list.
        "Containers" containers: Option<BTreeMap<String, Member>> [unsupported],
        "Options" options: Labels,
        "Labels" labels: Labels,
        /// The effective setting, from the network or the cluster default.
        "Encrypted" encrypted: Option<bool> [omitempty unsupported],
        "Peers" peers: Option<Vec<Peer>> [omitempty unsupported],
        "Services" services: Option<BTreeMap<String, Service>> [omitempty unsupported],
        /// Names are always unique.
        "CheckDuplicate" check_duplicate: () [omitempty ignored],
    }

    pub struct Ipam: Read {
        "Driver" driver: String,
        "Options" options: Option<Ordered<String>>,
        "Config" config: Vec<Subnet>,
    }

    pub struct Subnet: Read {
        "Subnet" subnet: String,
        "IPRange" ip_range: String [omitempty],
        "Gateway" gateway: String [omitempty],
        "AuxiliaryAddresses" aux_addresses: Labels [omitempty],
    }

    pub struct Member {
        "Name" name: String,
        "EndpointID" endpoint_id: String,
        "MacAddress" mac_address: String,
        "IPv4Address" address: String,
        "IPv6Address" address6: String,
    }

    pub struct Service {
        "VIP" vip: String,
        "Ports" ports: Vec<()>,
        "LocalLBIndex" local_lb_index: u8,
        "Tasks" tasks: Vec<Task>,
    }

    pub struct Task {
        "Name" name: String,
        "EndpointID" endpoint_id: String,
        "EndpointIP" address: String,
        "Info" info: TaskInfo,
    }

    pub struct TaskInfo { "NodeID" node_id: String }
    pub struct ConfigFrom { "Network" network: &'static str }
    pub struct Peer { "Name" name: String, "IP" address: String }
}

impl Network {
    /// `verbose` adds the services.
    pub fn new(network: &v1::Network, verbose: bool) -> Self {
        let mut spec = network.spec.clone().unwrap_or_default();
        if network.vni != 0 {
            spec.options.insert(VNI_OPTION.to_owned(), network.vni.to_string());
        }
        let subnets = if network.ipam.is_empty() { &spec.ipam } else { &network.ipam };
        let is_overlay = spec.driver == "overlay";
        Self {
            id: network.id.clone(),
            created: Meta::new(network.meta.as_ref()).created_at,
            scope: scope(&spec).into(),
            enable_ipv4: Some(true),
            enable_ipv6: has_v6(network, &spec),
            ipam: Ipam {
                config: subnets.iter().cloned().map(subnet).collect(),
                driver: if spec.ipam_driver.is_empty() {
                    "default".into()
                } else {
                    spec.ipam_driver
                },
                options: (!spec.ipam_options.is_empty())
                    .then(|| Ordered(spec.ipam_options.into_iter().collect())),
            },
            name: spec.name,
            driver: spec.driver,
            internal: spec.internal,
            attachable: spec.attachable,
            ingress: spec.ingress,
            containers: (!network.members_omitted)
                .then(|| network.endpoints.iter().map(member).collect()),
            options: spec.options,
            labels: spec.labels,
            encrypted: is_overlay.then_some(network.encrypted),
            peers: is_overlay.then(|| peers(&network.endpoints)),
            services: (verbose || !network.vips.is_empty()).then(|| services(network)),
            ..Self::default()
        }
    }

    pub fn into_proto(self, report: &mut Report) -> v1::NetworkSpec {
        let Self { driver, scope, ipam, .. } = self;
        report.unsupported("Id", self.id);
        if self.enable_ipv4 == Some(false) {
            report.refuse("EnableIPv4", "every network of Weft has IPv4");
        }
        let subnet = |Subnet { subnet, ip_range, gateway, aux_addresses }| v1::IpamConfig {
            subnet,
            ip_range,
            gateway,
            aux_addresses,
        };
        let mut spec = v1::NetworkSpec {
            name: self.name,
            driver: if driver.is_empty() { "bridge".into() } else { driver },
            scope: if matches!(&*scope, "swarm" | "global") { "cluster".into() } else { scope },
            labels: self.labels,
            options: self.options,
            internal: self.internal,
            attachable: self.attachable,
            ingress: self.ingress,
            ipv6: self.enable_ipv6,
            ipam_driver: ipam.driver,
            ipam: ipam.config.into_iter().map(subnet).collect(),
            ipam_options: ipam.options.unwrap_or_default().0.into_iter().collect(),
        };
        let is_built_in = matches!(spec.ipam_driver.as_str(), "" | "default");
        if is_built_in && spec.ipam_options.keys().any(|key| key != SERIAL) {
            report.warn("IPAM.Options", "addresses are always assigned in order");
        }
        if spec.driver == "bridge" && spec.scope == "cluster" {
            spec.driver = "overlay".into();
            report.remark(
                "a bridge with scope swarm is created as an overlay, so it spans the nodes".into(),
            );
        }
        if let Some(warning) = lenient::encrypted(&mut spec) {
            report.remark(warning);
        }
        spec
    }
}

fn subnet(v1::IpamConfig { subnet, ip_range, gateway, aux_addresses }: v1::IpamConfig) -> Subnet {
    Subnet { subnet, ip_range, gateway: address(&gateway).into(), aux_addresses }
}

/// Returns an endpoint with its container. As in Docker, endpoints without a container have the key
/// `ep-` and their own ID.
fn member(endpoint: &v1::Endpoint) -> (String, Member) {
    let key = match (endpoint.container_id.as_str(), endpoint.task_id.as_str()) {
        ("", "") => format!("ep-{}", endpoint.attachment_id),
        ("", task) => task.to_owned(),
        (container, _) => container.to_owned(),
    };
    let member = Member {
        name: endpoint.name.clone(),
        endpoint_id: endpoint.attachment_id.clone(),
        mac_address: endpoint.mac_address.clone(),
        address: of_family(&endpoint.addresses, false).into(),
        address6: of_family(&endpoint.addresses, true).into(),
    };
    (key, member)
}

/// Returns the nodes of the network with their data path addresses.
fn peers(endpoints: &[v1::Endpoint]) -> Vec<Peer> {
    let by_id: BTreeMap<&str, &v1::Endpoint> =
        endpoints.iter().map(|endpoint| (endpoint.node_id.as_str(), endpoint)).collect();
    let peers = by_id.into_iter().filter(|(id, _)| !id.is_empty()).map(|(id, endpoint)| {
        let (name, address) = (&endpoint.node_hostname, &endpoint.data_path_addr);
        Peer { name: if name.is_empty() { id } else { name }.into(), address: address.clone() }
    });
    peers.collect()
}

fn services(network: &v1::Network) -> BTreeMap<String, Service> {
    let ipv4 = |addresses: &[String]| address(of_family(addresses, false)).to_owned();
    let task = |endpoint: &v1::Endpoint| Task {
        name: endpoint.name.clone(),
        endpoint_id: endpoint.attachment_id.clone(),
        address: ipv4(&endpoint.addresses),
        info: TaskInfo { node_id: endpoint.node_id.clone() },
    };
    let services = network.vips.iter().map(|vip| {
        let tasks = network.endpoints.iter().filter(|it| it.service_id == vip.service_id).map(task);
        let (tasks, name) = (tasks.collect(), vip.service_name.clone());
        (name, Service { vip: ipv4(&vip.addresses), tasks, ..Service::default() })
    });
    services.collect()
}
