//! Conversion of the published and the named ports of services.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use weft_model::{
    Node, State, Task, TaskState,
    spec::{Field, Invalid, InvalidWord, NamedPort, Protocol, PublishMode, ServicePort},
};

use crate::v1;

const FIELD: Field = Field::PublishedPort;
/// Maximum number of ports, and of nodes for each, that are named as unavailable.
const NAMED_MAX: usize = 5;

/// Converts a port to its message, with the number that was chosen.
pub fn port(port: &ServicePort) -> v1::ServicePort {
    let ServicePort {
        protocol,
        target,
        published,
        automatic: _,
        mode,
        address,
        local,
        affinity,
        proxy_protocol,
        name,
    } = port.clone();
    let mode = match mode {
        PublishMode::Ingress => v1::PublishMode::Ingress,
        PublishMode::Host => v1::PublishMode::Host,
    };
    v1::ServicePort {
        protocol: protocol.to_string(),
        target_port: target.into(),
        published_port: published.into(),
        mode: mode.into(),
        host_ip: address.map(|address| address.to_string()).unwrap_or_default(),
        local,
        affinity,
        proxy_protocol,
        name,
    }
}

/// Converts a port to its message, as the user gave it.
pub fn spec(given: &ServicePort) -> v1::ServicePort {
    let published_port = if given.automatic { 0 } else { given.published.into() };
    v1::ServicePort { published_port, ..port(given) }
}

pub(super) fn named(port: &NamedPort) -> v1::NamedPort {
    let NamedPort { name, protocol, port, all_tasks } = port.clone();
    v1::NamedPort { name, port: port.into(), protocol: protocol.to_string(), all_tasks }
}

pub(super) fn named_of(wire: &v1::NamedPort) -> Result<NamedPort, Invalid> {
    let v1::NamedPort { name, port, protocol, all_tasks } = wire;
    let invalid = |reason: String| Invalid::new(Field::NamedPort, name, reason);
    let protocol = match protocol.as_str() {
        "" => Protocol::Tcp,
        word => word.parse().map_err(|why| invalid(format!("the protocol {why}")))?,
    };
    let port =
        u16::try_from(*port).map_err(|_| invalid("the port must be from 1 to 65535".into()))?;
    Ok(NamedPort { name: name.to_ascii_lowercase(), protocol, port, all_tasks: *all_tasks })
}

/// Returns the ports in host mode of a running task.
pub fn of_task(state: &State, task: &Task) -> Vec<v1::ServicePort> {
    let node = task.node.filter(|_| task.status.state == TaskState::Running);
    let ports = node.map(|node| state.ports_of(task, node)).unwrap_or_default();
    ports.iter().filter(|it| it.mode == PublishMode::Host).map(port).collect()
}

/// Returns a message for each of the ports that some of the nodes cannot publish.
pub fn conflicts<'a>(ports: &[ServicePort], nodes: impl Iterator<Item = &'a Node>) -> Vec<String> {
    let shared = || ports.iter().filter(|port| port.mode == PublishMode::Ingress);
    if shared().next().is_none() {
        return Vec::new();
    }
    let mut hosts: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for node in nodes.map(|node| &node.description).filter(|it| !it.unavailable_ports.is_empty()) {
        let names = shared().map(ToString::to_string);
        for port in names.filter(|port| node.unavailable_ports.contains(port)) {
            hosts.entry(port).or_default().push(&node.hostname);
        }
    }
    let message = |(port, mut names): (String, Vec<&str>)| {
        names.sort_unstable();
        names.dedup();
        let more = if names.len() > NAMED_MAX { " and other nodes" } else { "" };
        names.truncate(NAMED_MAX);
        let names = names.join(", ");
        format!(
            "port {port} is in use or cannot be bound on {names}{more} (weft doctor there shows why)"
        )
    };
    hosts.into_iter().take(NAMED_MAX).map(message).collect()
}

/// Ways to close a published port.
pub const PASSES_FIREWALL_HINT: &str = "publish on 127.0.0.1, add a rule to the chain weft-user, \
     or set publish-respects-host-firewall = true in weft.toml";

/// Joins the first few names of ports or nodes.
pub fn short_list(names: &BTreeSet<String>) -> String {
    let named: Vec<&str> = names.iter().take(NAMED_MAX).map(String::as_str).collect();
    named.join(", ") + if names.len() > NAMED_MAX { " and more" } else { "" }
}

/// Returns the warning that ports are open although a firewall refuses incoming connections.
pub fn passes_firewall(ports: &BTreeSet<String>, hosts: &str, firewall: &str) -> String {
    let (word, verb) = if ports.len() == 1 { ("port", "is") } else { ("ports", "are") };
    format!(
        "published {word} {} {verb} open on {hosts}, whatever the input rules of the firewall \
         ({firewall}) say; to restrict access, {PASSES_FIREWALL_HINT}",
        short_list(ports)
    )
}

/// Returns that warning for each firewall of the nodes that the ports of a service pass.
pub fn passed_firewalls(state: &State, ports: &[ServicePort]) -> Vec<String> {
    let is_translated =
        |it: &&ServicePort| !it.proxy_protocol && !it.address.is_some_and(|it| it.is_loopback());
    let ports: BTreeSet<_> = ports.iter().filter(is_translated).map(ToString::to_string).collect();
    let mut hosts: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    let nodes = state.nodes().take_while(|_| !ports.is_empty()).map(|node| &node.description);
    for node in nodes.filter(|node| !node.input_firewall.is_empty()) {
        hosts.entry(&node.input_firewall).or_default().insert(node.hostname.clone());
    }
    hosts.iter().map(|(name, hosts)| passes_firewall(&ports, &short_list(hosts), name)).collect()
}

/// Parses a port from its message.
pub fn spec_of(wire: &v1::ServicePort) -> Result<ServicePort, Invalid> {
    let v1::ServicePort {
        protocol,
        target_port,
        published_port,
        mode,
        host_ip,
        local,
        affinity,
        proxy_protocol,
        name,
    } = wire.clone();
    let number = |number: u32| {
        u16::try_from(number).map_err(|_| Invalid::new(FIELD, number, "must be from 1 to 65535"))
    };
    let protocol = match protocol.as_str() {
        "" => Protocol::Tcp,
        word => word
            .parse()
            .map_err(|_: InvalidWord| Invalid::new(FIELD, word, "must be tcp or udp"))?,
    };
    let mode = match v1::PublishMode::try_from(mode) {
        Ok(v1::PublishMode::Unspecified | v1::PublishMode::Ingress) => PublishMode::Ingress,
        Ok(v1::PublishMode::Host) => PublishMode::Host,
        Err(_) => return Err(Invalid::new(FIELD, mode, "the mode must be ingress or host")),
    };
    let address = (!host_ip.is_empty()).then(|| host_ip.parse::<IpAddr>()).transpose();
    let address = address.map_err(|_| Invalid::new(FIELD, &host_ip, "not an IP address"))?;
    Ok(ServicePort {
        protocol,
        target: number(target_port)?,
        published: number(published_port)?,
        automatic: published_port == 0,
        mode,
        address: address.map(|address| address.to_canonical()),
        local,
        affinity,
        proxy_protocol,
        name,
    })
}
