//! Conversion of containers created by `weft run`.
//!
//! Messages contain the names of networks and containers, the model their IDs. The caller provides
//! the lookup.

use std::net::IpAddr;

use weft_model::{
    ContainerId, NetworkId,
    object::{HealthState, PortBinding},
    spec::{
        EndpointSpec, Field, Invalid, Link, NetworkMode, Protocol, PublishSpec, Restart, RunSpec,
        Scope,
    },
};

use super::{container, network::mac, value};
use crate::v1;

/// Network modes that are not the name of a network.
const HOST: &str = "host";
const NONE: &str = "none";
const CONTAINER: &str = "container:";
const DEFAULT_NETWORK: &str = "bridge";
const PORT_MAX: u32 = 65_535;

/// Lookup of IDs by the names in messages.
pub trait Resolve {
    /// Error of a lookup, which can also hold a parse error.
    type Error: From<Invalid>;

    /// Returns the ID and scope of the network with this name or ID.
    fn network(&self, text: &str) -> Result<(NetworkId, Scope), Self::Error>;

    /// Returns the ID of the container with this name or ID.
    fn container(&self, text: &str) -> Result<ContainerId, Self::Error>;
}

/// Lookup of names for messages by ID.
pub trait Names {
    fn network(&self, id: NetworkId) -> String;

    fn container(&self, id: ContainerId) -> String;
}

/// Parses a spec from its message.
///
/// # Errors
/// The first field that cannot be parsed, or name that does not exist. The model checks the allowed
/// values.
pub fn spec_of<R: Resolve>(wire: &v1::RunSpec, resolve: &R) -> Result<RunSpec, R::Error> {
    let v1::RunSpec {
        name,
        container,
        network_mode,
        publish: ports,
        publish_all,
        expose: exposed,
        restart,
        auto_remove,
        volumes_from,
        long_mounts,
        // `endpoints_of` reads these.
        networks: _,
        links: _,
    } = wire.clone();
    let network = mode_of(&network_mode, resolve)?;
    let mut publish = Vec::new();
    for port in &ports {
        publish.extend(publish_of(port)?);
        weft_model::spec::check_port_count(Field::Publish, publish.len())?;
    }
    let restart = match restart.as_str() {
        "" => Restart::No,
        text => text.parse().map_err(|error| invalid_word(Field::Restart, text, error))?,
    };
    let container = container.unwrap_or_default();
    let mut expose = Vec::new();
    for text in &exposed {
        expose.extend(exposed_of(text)?);
        weft_model::spec::check_port_count(Field::Expose, expose.len())?;
    }
    Ok(RunSpec {
        name,
        container: container::spec_of(&container)?,
        network,
        endpoints: endpoints_of(wire, network, resolve)?,
        publish,
        publish_all,
        expose,
        restart,
        auto_remove,
        volumes_from,
        long_mounts,
    })
}

fn mode_of<R: Resolve>(text: &str, resolve: &R) -> Result<NetworkMode, R::Error> {
    match text {
        "" => Ok(NetworkMode::Networks),
        HOST => Ok(NetworkMode::Host),
        NONE => Ok(NetworkMode::None),
        _ => match text.strip_prefix(CONTAINER).filter(|name| !name.is_empty()) {
            Some(name) => resolve.container(name).map(NetworkMode::Container),
            None => {
                let reason = "must be host, none or container:NAME";
                Err(Invalid::new(Field::Network, text, reason).into())
            }
        },
    }
}

fn endpoints_of<R: Resolve>(
    wire: &v1::RunSpec,
    mode: NetworkMode,
    resolve: &R,
) -> Result<Vec<EndpointSpec>, R::Error> {
    if mode != NetworkMode::Networks {
        let word = &wire.network_mode;
        if let Some(other) = wire.networks.first() {
            let reason = format!("cannot be combined with --network {word}");
            return Err(Invalid::new(Field::Network, &other.network, reason).into());
        }
        if let Some(link) = wire.links.first() {
            let reason = format!("cannot be combined with --network {word}");
            return Err(Invalid::new(Field::Link, link, reason).into());
        }
        return Ok(Vec::new());
    }
    let default = [v1::EndpointSpec { network: DEFAULT_NETWORK.to_owned(), ..Default::default() }];
    let given = if wire.networks.is_empty() { &default[..] } else { &wire.networks[..] };
    let mut endpoints = Vec::new();
    for one in given {
        let mut endpoint = endpoint_of(one, resolve)?;
        endpoint.links.extend(links_of(&wire.links, resolve)?);
        // Each network gets a copy of the links, so their limit applies before the next copy.
        if !wire.links.is_empty() && given.len() > 1 {
            endpoint.check()?;
        }
        endpoints.push(endpoint);
    }
    Ok(endpoints)
}

/// Parses the attachment to a network from its message.
pub fn endpoint_of<R: Resolve>(
    wire: &v1::EndpointSpec,
    resolve: &R,
) -> Result<EndpointSpec, R::Error> {
    let v1::EndpointSpec { network, aliases, addresses, mac_address, links } = wire.clone();
    let (network, scope) = resolve.network(&network)?;
    let addresses: Result<Vec<IpAddr>, Invalid> =
        addresses.iter().map(|text| value::address(Field::Ip, text)).collect();
    Ok(EndpointSpec {
        network,
        scope,
        aliases,
        addresses: addresses?,
        mac: value::optional(&mac_address, mac_of)?,
        links: links_of(&links, resolve)?,
    })
}

/// Parses `NAME[:ALIAS]`.
fn links_of<R: Resolve>(texts: &[String], resolve: &R) -> Result<Vec<Link>, R::Error> {
    let link = |text: &String| {
        let (name, alias) = text.split_once(':').unwrap_or((text, text));
        if name.is_empty() || alias.is_empty() {
            return Err(Invalid::new(Field::Link, text, "must be NAME or NAME:ALIAS").into());
        }
        // Container names in Docker have a leading slash.
        let alias = alias.trim_start_matches('/').to_owned();
        Ok(Link { target: resolve.container(name)?, name: name.to_owned(), alias })
    };
    texts.iter().map(link).collect()
}

/// Parses six hexadecimal bytes, separated by `:` or `-`.
fn mac_of(text: &str) -> Result<[u8; 6], Invalid> {
    let invalid = || Invalid::new(Field::MacAddress, text, "must be like 02:42:0a:00:00:02");
    let mut bytes = [0; 6];
    let mut parts = text.split([':', '-']);
    for byte in &mut bytes {
        let digits = parts.next().filter(|part| part.len() == 2).ok_or_else(invalid)?;
        let hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        let parsed = u8::from_str_radix(digits, 16).ok().filter(|_| hex);
        *byte = parsed.ok_or_else(invalid)?;
    }
    if parts.next().is_some() { Err(invalid()) } else { Ok(bytes) }
}

/// Returns one entry per container port. Two ranges are paired; a single container port gets any
/// port of a host range.
fn publish_of(wire: &v1::PortSpec) -> Result<Vec<PublishSpec>, Invalid> {
    let v1::PortSpec {
        host_ip,
        host_port,
        host_port_end,
        container_port,
        container_port_end,
        protocol,
    } = wire.clone();
    let protocol = protocol_of(Field::Publish, &protocol)?;
    let host_ip = value::optional(&host_ip, |text| value::address(Field::Publish, text))?;
    let (first, last) = range_of(container_port, container_port_end)?;
    let host = match host_port {
        0 if host_port_end == 0 => None,
        port => Some(range_of(port, host_port_end)?),
    };
    let one = |port: u16, host_ports| PublishSpec { host_ip, host_ports, port, protocol };
    let Some((host_first, host_last)) = host else {
        return Ok((first..=last).map(|port| one(port, None)).collect());
    };
    if first == last {
        return Ok(vec![one(first, host)]);
    }
    if last - first != host_last - host_first {
        let value = format!("{host_first}-{host_last}:{first}-{last}");
        return Err(Invalid::new(Field::Publish, value, "the ranges must be of equal length"));
    }
    let pairs = (first..=last).zip(host_first..=host_last);
    Ok(pairs.map(|(port, host)| one(port, Some((host, host)))).collect())
}

/// Returns the first and last port of a range; an end of 0 stands for a single port.
fn range_of(first: u32, last: u32) -> Result<(u16, u16), Invalid> {
    let last = if last == 0 { first } else { last };
    let port = |number: u32| u16::try_from(number).ok().filter(|number| *number > 0);
    match (port(first), port(last)) {
        (Some(from), Some(to)) if from <= to => Ok((from, to)),
        (None, _) | (_, None) => {
            let bad = if port(first).is_none() { first } else { last };
            let reason = format!("the port must be from 1 to {PORT_MAX}");
            Err(Invalid::new(Field::Publish, bad, reason))
        }
        (Some(_), Some(_)) => {
            let value = format!("{first}-{last}");
            Err(Invalid::new(Field::Publish, value, "the range must be ascending"))
        }
    }
}

/// Parses `PORT[-PORT][/PROTOCOL]`.
fn exposed_of(text: &str) -> Result<impl Iterator<Item = (u16, Protocol)> + use<>, Invalid> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, ""));
    let protocol = protocol_of(Field::Expose, protocol)?;
    let number = |port: &str| {
        let plain = port.bytes().all(|byte| byte.is_ascii_digit());
        port.parse().ok().filter(|port: &u16| plain && *port > 0)
    };
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    match (number(first), number(last)) {
        (Some(first), Some(last)) if first <= last => {
            Ok((first..=last).map(move |port| (port, protocol)))
        }
        _ => {
            let reason = "must be PORT[-PORT][/PROTOCOL], PORT from 1 to 65535";
            Err(Invalid::new(Field::Expose, text, reason))
        }
    }
}

fn protocol_of(field: Field, text: &str) -> Result<Protocol, Invalid> {
    match text {
        "" => Ok(Protocol::Tcp),
        _ => text.parse().map_err(|error| invalid_word(field, text, error)),
    }
}

fn invalid_word(field: Field, text: &str, error: weft_model::spec::InvalidWord) -> Invalid {
    Invalid::new(field, text, error.to_string())
}

/// Converts a spec to its message, with a separate entry for each port.
pub fn spec(spec: &RunSpec, names: &impl Names) -> v1::RunSpec {
    let RunSpec {
        name,
        container,
        network,
        endpoints,
        publish,
        publish_all,
        expose,
        restart,
        auto_remove,
        volumes_from,
        long_mounts,
    } = spec.clone();
    v1::RunSpec {
        name,
        container: Some(container::spec(&container)),
        network_mode: match network {
            NetworkMode::Networks => String::new(),
            NetworkMode::Host => HOST.to_owned(),
            NetworkMode::None => NONE.to_owned(),
            NetworkMode::Container(id) => format!("{CONTAINER}{}", names.container(id)),
        },
        networks: endpoints.iter().map(|one| endpoint(one, names)).collect(),
        publish: publish.iter().map(self::publish).collect(),
        publish_all,
        expose: expose.iter().map(|(port, protocol)| format!("{port}/{protocol}")).collect(),
        restart: restart.to_string(),
        auto_remove,
        volumes_from,
        long_mounts,
        // Each endpoint contains its own links.
        links: Vec::new(),
    }
}

/// Converts the attachment to a network to its message.
pub fn endpoint(spec: &EndpointSpec, names: &impl Names) -> v1::EndpointSpec {
    let EndpointSpec { network, scope: _, aliases, addresses, mac, links } = spec.clone();
    v1::EndpointSpec {
        network: names.network(network),
        aliases,
        addresses: addresses.iter().map(ToString::to_string).collect(),
        mac_address: mac.map(self::mac).unwrap_or_default(),
        links: links.iter().map(|link| format!("{}:{}", link.name, link.alias)).collect(),
    }
}

fn publish(publish: &PublishSpec) -> v1::PortSpec {
    let PublishSpec { host_ip, host_ports, port, protocol } = *publish;
    let (host_port, host_port_end) = host_ports.unwrap_or_default();
    v1::PortSpec {
        host_ip: host_ip.map(|address| address.to_string()).unwrap_or_default(),
        host_port: host_port.into(),
        host_port_end: host_port_end.into(),
        container_port: port.into(),
        container_port_end: port.into(),
        protocol: protocol.to_string(),
    }
}

pub fn binding(binding: &PortBinding) -> v1::PortBinding {
    v1::PortBinding {
        host_ip: binding.host_ip.to_string(),
        host_port: binding.host_port.into(),
        container_port: binding.port.into(),
        protocol: binding.protocol.to_string(),
    }
}

pub fn container_state(word: &str) -> v1::ContainerState {
    match word {
        "created" => v1::ContainerState::Created,
        "running" => v1::ContainerState::Running,
        "paused" => v1::ContainerState::Paused,
        "restarting" => v1::ContainerState::Restarting,
        "removing" => v1::ContainerState::Removing,
        "exited" => v1::ContainerState::Exited,
        "dead" => v1::ContainerState::Dead,
        _ => v1::ContainerState::Unspecified,
    }
}

/// Converts a container's health to its message, without the probes.
pub fn health(state: HealthState, failing_streak: u32) -> v1::HealthStatus {
    let wire = match state {
        HealthState::Starting => v1::HealthState::Starting,
        HealthState::Healthy => v1::HealthState::Healthy,
        HealthState::Unhealthy => v1::HealthState::Unhealthy,
    };
    let status = state.word().to_owned();
    v1::HealthStatus { status, failing_streak, log: Vec::new(), state: wire.into() }
}

#[cfg(test)]
mod tests;
