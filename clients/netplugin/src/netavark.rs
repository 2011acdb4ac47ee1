//! Plugin for netavark, Podman's network stack, API 1.0.0.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value};
use weft_client::{Connection, Error};
use weft_docker_types::objects;
use weft_proto::v1::AttachRequest;

use crate::{
    daemon::{Daemon, gateway},
    message, no_ports, program,
};

#[derive(Deserialize)]
struct Network {
    id: String,
    name: String,
    options: Option<BTreeMap<String, String>>,
    subnets: Option<Vec<Value>>,
    #[serde(default)]
    internal: bool,
}

impl Network {
    /// Returns the name of Weft's network.
    fn target(&self) -> &str {
        self.options.as_ref().and_then(|options| options.get("network")).unwrap_or(&self.name)
    }
}

#[derive(Deserialize)]
struct Request {
    container_id: String,
    container_name: String,
    port_mappings: Option<Vec<Value>>,
    network: Network,
    network_options: Options,
}

#[derive(Deserialize)]
struct Options {
    interface_name: String,
    aliases: Option<Vec<String>>,
    static_ips: Option<Vec<String>>,
    static_mac: Option<String>,
}

objects! {
    struct Failure { "error" error: String }
    struct Info { "version" version: &'static str, "api_version" api_version: &'static str }

    /// The configuration of a network. The later of two values for a key counts.
    struct Created { "" given: Map<String, Value> [flatten], "ipam_options" ipam: Ipam }
    struct Ipam { "driver" driver: &'static str }

    struct Status {
        "dns_search_domains" dns_search_domains: Vec<String>,
        "dns_server_ips" dns_server_ips: Vec<String>,
        "interfaces" interfaces: BTreeMap<String, Interface>,
    }

    struct Interface { "mac_address" mac_address: String, "subnets" subnets: Vec<Subnet> }
    struct Subnet { "ipnet" address: String, "gateway" gateway: Option<String> }
}

impl Request {
    fn owner(&self) -> String {
        format!("netavark/{}/{}", self.network.id, self.container_id)
    }
}

/// Handles one request, and returns the result or the error to print.
pub async fn run(
    connection: &Connection,
    operation: &str,
    netns: Option<&str>,
) -> Result<Value, Value> {
    handle(connection, operation, netns)
        .await
        .map_err(|error| Failure { error: message(&error) }.into())
}

async fn handle(
    connection: &Connection,
    operation: &str,
    netns: Option<&str>,
) -> Result<Value, Error> {
    let daemon = Daemon::connect(connection);
    match (operation, netns) {
        ("info", _) => Ok(Info { version: env!("CARGO_PKG_VERSION"), api_version: "1.0.0" }.into()),
        ("create", _) => create(program::read()?, &daemon.await?).await,
        ("setup", Some(netns)) => setup(program::read()?, netns, &daemon.await?).await,
        ("teardown", _) => {
            let own = program::read::<Request>()?.owner();
            daemon.await?.detach(|owner| owner == own).await.map(|()| Value::Null)
        }
        (other, _) => Err(Error::usage(other, "expected info, create, setup NETNS or teardown")),
    }
}

async fn create(config: Value, daemon: &Daemon) -> Result<Value, Error> {
    let network = Network::deserialize(&config);
    let network = network.map_err(|error| Error::usage("invalid network", error))?;
    let option = network.options.iter().flat_map(BTreeMap::keys).find(|key| *key != "network");
    let subnet = network.subnets.iter().flatten().next().map(|_| "--subnet");
    if let Some(flag) =
        option.map(String::as_str).or(subnet).or(network.internal.then_some("--internal"))
    {
        return Err(Error::unsupported("weft", flag).or_hint("set it with weft network create"));
    }
    daemon.check_network(network.target()).await?;
    let Value::Object(given) = config else { return Ok(config) };
    Ok(Created { given, ipam: Ipam { driver: "none" } }.into())
}

async fn setup(request: Request, netns: &str, daemon: &Daemon) -> Result<Value, Error> {
    let (owner, options) = (request.owner(), request.network_options);
    // `podman network reload` asks for the former addresses. A MAC address follows from the IP
    // addresses, so it can be granted only together with them.
    let other_mac =
        || Error::unsupported("weft", "--mac-address").or_hint("choose the IP address with --ip");
    if options.static_mac.is_some() && options.static_ips.as_ref().is_none_or(Vec::is_empty) {
        return Err(other_mac());
    }
    // Every network of a container is told its ports, and an earlier one may publish them.
    if request.port_mappings.is_some_and(|ports| !ports.is_empty())
        && options.interface_name == "eth0"
    {
        return Err(no_ports());
    }
    let request = AttachRequest {
        netns_path: netns.to_owned(),
        network: request.network.target().to_owned(),
        name: request.container_name,
        aliases: options.aliases.unwrap_or_default(),
        addresses: options.static_ips.unwrap_or_default(),
        interface: options.interface_name,
        owner: owner.clone(),
        ..AttachRequest::default()
    };
    let attachment = daemon.attach(request).await?;
    let on = attachment.network.unwrap_or_default();
    if options.static_mac.is_some_and(|mac| !mac.eq_ignore_ascii_case(&on.mac_address)) {
        daemon.detach(|other| other == owner).await?;
        return Err(other_mac());
    }
    let subnet = |net: &String| Subnet {
        address: net.clone(),
        gateway: gateway(&on.gateways, net).cloned(),
    };
    let subnets = on.addresses.iter().map(subnet).collect();
    Ok(Value::from(Status {
        dns_search_domains: Vec::new(),
        dns_server_ips: vec![attachment.dns_server],
        interfaces: [(on.interface, Interface { mac_address: on.mac_address, subnets })].into(),
    }))
}
