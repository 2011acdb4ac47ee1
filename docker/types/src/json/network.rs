//! Networks.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use weft_proto::v1;

use super::{Trunc, address, label_text, meta::Meta, object, of_family};
use crate::row::{Columns, Row};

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

/// The built-in drivers.
pub(super) const DRIVERS: [&str; 7] =
    ["bridge", "host", "ipvlan", "macvlan", "null", "overlay", "ovs"];

const VNI_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// Returns the scope; the default depends on the driver.
pub fn scope(spec: &v1::NetworkSpec) -> &str {
    match (spec.scope.as_str(), spec.driver.as_str()) {
        ("", "overlay") => "cluster",
        ("", _) => "local",
        (scope, _) => scope,
    }
}

/// Formats a network as a row.
pub fn row(network: &v1::Network, trunc: Trunc) -> Row {
    let spec = network.spec.clone().unwrap_or_default();
    let created = Meta::new(network.meta.as_ref()).created_at;
    let mut row = Row::new([
        ("CreatedAt", created),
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

/// Formats a network with all details. `nodes` provides node names missing in the endpoints;
/// `verbose` adds the services.
pub fn inspect(network: &v1::Network, nodes: &[v1::Node], verbose: bool) -> Value {
    let spec = network.spec.clone().unwrap_or_default();
    let created = Meta::new(network.meta.as_ref()).created_at;
    let ipam = if network.ipam.is_empty() { &spec.ipam } else { &network.ipam };
    let mut value = json!({
        "Name": spec.name,
        "Id": network.id,
        "Created": created,
        "Scope": scope(&spec),
        "Driver": spec.driver,
        "EnableIPv4": true,
        "EnableIPv6": has_v6(network, &spec),
        "IPAM": {
            "Driver": if spec.ipam_driver.is_empty() { "default" } else { spec.ipam_driver.as_str() },
            "Options": (!spec.ipam_options.is_empty()).then(|| object(&spec.ipam_options)),
            "Config": ipam.iter().map(ipam_config).collect::<Vec<_>>(),
        },
        "Internal": spec.internal,
        "Attachable": spec.attachable,
        "Ingress": spec.ingress,
        "ConfigFrom": {"Network": ""},
        "ConfigOnly": false,
        "Containers": containers(&network.endpoints),
        "Options": options(network, &spec),
        "Labels": object(&spec.labels),
    });
    if network.members_omitted {
        // Null means unknown: this node does not have the list.
        value["Containers"] = Value::Null;
    }
    if spec.driver == "overlay" {
        // The effective setting, from the network or the cluster default.
        value["Encrypted"] = network.encrypted.into();
        value["Peers"] = peers(&network.endpoints, nodes);
    }
    if verbose || !network.vips.is_empty() {
        value["Services"] = services(network);
    }
    value
}

fn ipam_config(config: &v1::IpamConfig) -> Value {
    let mut value = json!({"Subnet": config.subnet});
    if !config.ip_range.is_empty() {
        value["IPRange"] = config.ip_range.clone().into();
    }
    if !config.gateway.is_empty() {
        value["Gateway"] = address(&config.gateway).into();
    }
    if !config.aux_addresses.is_empty() {
        value["AuxiliaryAddresses"] = object(&config.aux_addresses);
    }
    value
}

/// Returns the endpoints by container. As in Docker, endpoints without a container have the key
/// `ep-` and their own ID.
fn containers(endpoints: &[v1::Endpoint]) -> Value {
    let mut map: BTreeMap<String, Value> = BTreeMap::new();
    for endpoint in endpoints {
        let key = match (endpoint.container_id.as_str(), endpoint.task_id.as_str()) {
            ("", "") => format!("ep-{}", endpoint.attachment_id),
            ("", task) => task.to_owned(),
            (container, _) => container.to_owned(),
        };
        map.insert(
            key,
            json!({
                "Name": endpoint.name,
                "EndpointID": endpoint.attachment_id,
                "MacAddress": endpoint.mac_address,
                "IPv4Address": of_family(&endpoint.addresses, false),
                "IPv6Address": of_family(&endpoint.addresses, true),
            }),
        );
    }
    Value::Object(map.into_iter().collect())
}

fn options(network: &v1::Network, spec: &v1::NetworkSpec) -> Value {
    let mut options = spec.options.clone();
    if network.vni != 0 {
        options.insert(VNI_OPTION.to_owned(), network.vni.to_string());
    }
    let options: Map<String, Value> =
        options.into_iter().map(|(key, value)| (key, Value::String(value))).collect();
    Value::Object(options)
}

/// Returns the nodes of the network with their data path addresses.
fn peers(endpoints: &[v1::Endpoint], nodes: &[v1::Node]) -> Value {
    let by_id: BTreeMap<&str, &v1::Endpoint> =
        endpoints.iter().map(|endpoint| (endpoint.node_id.as_str(), endpoint)).collect();
    let peers = by_id.into_iter().filter(|(id, _)| !id.is_empty()).map(|(id, endpoint)| {
        let (name, address) = match nodes.iter().find(|node| node.id == id) {
            Some(node) => (&node.hostname, &node.data_path_addr),
            None => (&endpoint.node_hostname, &endpoint.data_path_addr),
        };
        json!({"Name": if name.is_empty() { id } else { name }, "IP": address})
    });
    peers.collect()
}

fn services(network: &v1::Network) -> Value {
    let services: BTreeMap<String, Value> = network
        .vips
        .iter()
        .map(|vip| {
            let tasks: Vec<Value> = network
                .endpoints
                .iter()
                .filter(|endpoint| endpoint.service_id == vip.service_id)
                .map(|endpoint| {
                    json!({
                        "Name": endpoint.name,
                        "EndpointID": endpoint.attachment_id,
                        "EndpointIP": address(of_family(&endpoint.addresses, false)),
                        "Info": {"NodeID": endpoint.node_id},
                    })
                })
                .collect();
            let value = json!({
                "VIP": address(of_family(&vip.addresses, false)),
                "Ports": [],
                "LocalLBIndex": 0,
                "Tasks": tasks,
            });
            (vip.service_name.clone(), value)
        })
        .collect();
    Value::Object(services.into_iter().collect())
}
