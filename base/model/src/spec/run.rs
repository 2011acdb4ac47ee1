//! Container configuration of `weft run`, with names resolved to IDs.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{
    ContainerSpec, Field, Invalid, Scope, check_name, protocol::Protocol, restart::Restart,
};
use crate::{
    id::{ContainerId, NetworkId},
    schema::is_default,
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkMode {
    /// The container's own, connected to the networks of its endpoints.
    #[default]
    Networks,
    /// The host's.
    Host,
    /// The container's own, with loopback only.
    None,
    /// The namespace of another container.
    Container(ContainerId),
}

/// An additional name for another container, which only this container can resolve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    pub target: ContainerId,
    /// Name of the other container, as given by the user.
    pub name: String,
    pub alias: String,
}

/// Requested attachment to a network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointSpec {
    pub network: NetworkId,
    pub scope: Scope,
    /// Additional DNS names on the network.
    pub aliases: Vec<String>,
    /// Requested addresses, at most one per IP family; missing ones are chosen automatically.
    pub addresses: Vec<IpAddr>,
    /// Requested MAC address; `None`: derived from the IP addresses.
    pub mac: Option<[u8; 6]>,
    /// Additional names for other containers.
    pub links: Vec<Link>,
}

impl EndpointSpec {
    /// Returns an attachment to a node-local network with default settings.
    pub fn local(network: NetworkId) -> Self {
        Self {
            network,
            scope: Scope::Local,
            aliases: Vec::new(),
            addresses: Vec::new(),
            mac: None,
            links: Vec::new(),
        }
    }
}

/// A container port that is published on the host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishSpec {
    /// Host address; `None`: the daemon's default, all IPv4 and IPv6 addresses.
    pub host_ip: Option<IpAddr>,
    /// First and last allowed host port; `None`: any free port.
    pub host_ports: Option<(u16, u16)>,
    /// Port in the container.
    pub port: u16,
    pub protocol: Protocol,
}

/// Configuration of a container created by `weft run`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunSpec {
    /// Unique on the node, ignoring case.
    pub name: String,
    pub container: ContainerSpec,
    pub network: NetworkMode,
    /// In the order given; empty unless the network mode is `Networks`.
    pub endpoints: Vec<EndpointSpec>,
    pub publish: Vec<PublishSpec>,
    /// Whether to publish every exposed port on a free host port.
    pub publish_all: bool,
    /// Ports that the container is declared to listen on.
    pub expose: Vec<(u16, Protocol)>,
    pub restart: Restart,
    /// Whether to remove the container when it has ended.
    pub auto_remove: bool,
    /// Containers whose mounts were copied to this one, as given by the user.
    #[serde(default, skip_serializing_if = "is_default")]
    pub volumes_from: Vec<String>,
    /// Targets of the mounts that were given with `--mount`, which `inspect` lists separately.
    #[serde(default, skip_serializing_if = "is_default")]
    pub long_mounts: Vec<String>,
}

impl RunSpec {
    /// Returns a container without a network, with Docker's defaults for everything else.
    pub fn new(name: &str, container: ContainerSpec) -> Self {
        Self {
            name: name.to_owned(),
            container,
            network: NetworkMode::None,
            endpoints: Vec::new(),
            publish: Vec::new(),
            publish_all: false,
            expose: Vec::new(),
            restart: Restart::No,
            auto_remove: false,
            volumes_from: Vec::new(),
            long_mounts: Vec::new(),
        }
    }

    /// Connects the container to these networks.
    #[must_use]
    pub fn on(mut self, endpoints: Vec<EndpointSpec>) -> Self {
        self.network = NetworkMode::Networks;
        self.endpoints = endpoints;
        self
    }
}

/// Maximum number of networks of a container, and of aliases and links on one network.
const ENDPOINTS_MAX: usize = 64;
const NAMES_MAX: usize = 64;
/// Group bit in the first byte of a MAC address (IEEE 802).
const GROUP: u8 = 1;

/// Replaces the fields that have another name in a service.
fn outside_of_service(invalid: Invalid) -> Invalid {
    let field = match invalid.field {
        Field::LimitMemory => Field::Memory,
        Field::StopGracePeriod => Field::StopTimeout,
        same => same,
    };
    Invalid { field, ..invalid }
}

/// Validation.
impl RunSpec {
    /// Validates every field that can be checked without the node's state.
    pub fn check(&self) -> Result<(), Invalid> {
        check_name(Field::ContainerName, &self.name)?;
        self.container.check().map_err(outside_of_service)?;
        if self.auto_remove && self.restart != Restart::No {
            let reason = format!("cannot be combined with {}", Field::AutoRemove);
            return Err(Invalid::new(Field::Restart, self.restart, reason));
        }
        if let Some(name) = self.container.host_gateway.first() {
            return Err(Invalid::new(
                Field::AddHost,
                name,
                "host-gateway needs the default bridge",
            ));
        }
        self.check_mode()?;
        self.check_publish()?;
        if let Some((port, protocol)) = self.expose.iter().find(|(port, _)| *port == 0) {
            let value = format!("{port}/{protocol}");
            return Err(Invalid::new(Field::Expose, value, "the port must be from 1 to 65535"));
        }
        self.check_endpoints()
    }

    /// Rejects settings of a network namespace that belongs to the host or to another container.
    fn check_mode(&self) -> Result<(), Invalid> {
        match self.network {
            NetworkMode::Networks | NetworkMode::None => Ok(()),
            NetworkMode::Host => self.container.check_on_host(),
            NetworkMode::Container(_) => self.check_shared_namespace(),
        }
    }

    fn check_shared_namespace(&self) -> Result<(), Invalid> {
        let container = &self.container;
        let theirs = [
            (Field::Publish, !self.publish.is_empty() || self.publish_all),
            (Field::Expose, !self.expose.is_empty()),
            (Field::Hostname, !container.hostname.is_empty()),
            (Field::AddHost, !container.hosts.is_empty()),
            (Field::Dns, !container.dns.is_empty()),
            (Field::DnsSearch, !container.dns_search.is_empty()),
            (Field::DnsOpt, !container.dns_options.is_empty()),
        ];
        match theirs.into_iter().find(|(_, given)| *given) {
            Some((field, _)) => {
                let reason = format!(
                    "belongs to the other container with {} container:NAME",
                    Field::Network
                );
                Err(Invalid::new(field, "", reason))
            }
            None => Ok(()),
        }
    }

    fn check_endpoints(&self) -> Result<(), Invalid> {
        if self.endpoints.is_empty() == (self.network == NetworkMode::Networks) {
            let reason = "must be networks, or one of host, none and container:NAME";
            return Err(Invalid::new(Field::Network, "", reason));
        }
        if self.endpoints.len() > ENDPOINTS_MAX {
            let reason = format!("at most {ENDPOINTS_MAX} networks");
            return Err(Invalid::new(Field::Network, self.endpoints.len(), reason));
        }
        for (index, endpoint) in self.endpoints.iter().enumerate() {
            endpoint.check()?;
            if self.endpoints[..index].iter().any(|other| other.network == endpoint.network) {
                let id = endpoint.network.short();
                return Err(Invalid::new(Field::Network, id, "is given twice"));
            }
        }
        Ok(())
    }
}

impl EndpointSpec {
    /// Validates every field that can be checked without the node's state.
    pub fn check(&self) -> Result<(), Invalid> {
        for (field, count) in
            [(Field::NetworkAlias, self.aliases.len()), (Field::Link, self.links.len())]
        {
            if count > NAMES_MAX {
                return Err(Invalid::new(field, count, format!("at most {NAMES_MAX}")));
            }
        }
        self.aliases.iter().try_for_each(|alias| check_name(Field::NetworkAlias, alias))?;
        self.links.iter().try_for_each(|link| check_name(Field::LinkAlias, &link.alias))?;
        self.check_addresses()?;
        match self.mac.filter(|mac| *mac == [0; 6] || mac[0] & GROUP != 0) {
            Some(mac) => {
                let text = mac.map(|byte| format!("{byte:02x}")).join(":");
                Err(Invalid::new(Field::MacAddress, text, "must be a non-zero unicast address"))
            }
            None => Ok(()),
        }
    }

    fn check_addresses(&self) -> Result<(), Invalid> {
        for (index, address) in self.addresses.iter().enumerate() {
            let field = if address.is_ipv4() { Field::Ip } else { Field::Ip6 };
            if address.is_unspecified() || address.is_multicast() || address.is_loopback() {
                return Err(Invalid::new(field, address, "must be the address of one host"));
            }
            let same = |other: &IpAddr| other.is_ipv4() == address.is_ipv4();
            if self.addresses[..index].iter().any(same) {
                return Err(Invalid::new(field, address, "at most one address per IP family"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHER: ContainerId = ContainerId::from_bytes([2; 32]);

    fn good() -> RunSpec {
        let network = NetworkId::from_bytes([1; 32]);
        RunSpec::new("web", ContainerSpec::new("rootfs:/srv", &["sh"]))
            .on(vec![EndpointSpec::local(network)])
    }

    fn publish(host: Option<(u16, u16)>, port: u16) -> PublishSpec {
        PublishSpec { host_ip: None, host_ports: host, port, protocol: Protocol::Tcp }
    }

    #[test]
    fn bad_values_are_named() {
        assert_eq!(good().check(), Ok(()));
        type Spoil = fn(&mut RunSpec);
        let cases: &[(Field, Spoil)] = &[
            (Field::ContainerName, |s| s.name = "-x".into()),
            (Field::ContainerName, |s| s.name = String::new()),
            (Field::Command, |s| s.container.args.clear()),
            (Field::Restart, |s| (s.auto_remove, s.restart) = (true, Restart::Always)),
            (Field::Sysctl, |s| {
                (s.network, s.endpoints) = (NetworkMode::Host, Vec::new());
                s.container.sysctls.insert("net.ipv4.ip_forward".into(), "1".into());
            }),
            (Field::Publish, |s| {
                (s.network, s.endpoints) = (NetworkMode::Container(OTHER), Vec::new());
                s.publish_all = true;
            }),
            (Field::Dns, |s| {
                (s.network, s.endpoints) = (NetworkMode::Container(OTHER), Vec::new());
                s.container.dns.push("1.1.1.1".parse().unwrap());
            }),
            (Field::Publish, |s| s.publish.push(publish(None, 0))),
            (Field::Publish, |s| s.publish.push(publish(Some((0, 1)), 80))),
            (Field::Publish, |s| s.publish.push(publish(Some((9, 8)), 80))),
            (Field::Publish, |s| {
                s.publish = vec![publish(Some((80, 80)), 80), publish(Some((80, 80)), 81)];
            }),
            (Field::Expose, |s| s.expose.push((0, Protocol::Udp))),
            (Field::Network, |s| s.endpoints.clear()),
            (Field::Network, |s| s.network = NetworkMode::None),
            (Field::Network, |s| s.endpoints.push(s.endpoints[0].clone())),
            (Field::NetworkAlias, |s| s.endpoints[0].aliases.push("a b".into())),
            (Field::LinkAlias, |s| {
                let link = Link { target: OTHER, name: "db".into(), alias: "/".into() };
                s.endpoints[0].links = vec![link];
            }),
            (Field::Ip, |s| s.endpoints[0].addresses = vec!["224.0.0.1".parse().unwrap()]),
            (Field::Ip6, |s| s.endpoints[0].addresses = vec!["::".parse().unwrap()]),
            (Field::Ip, |s| {
                let two = ["10.0.0.2", "10.0.0.3"].map(|text| text.parse().unwrap());
                s.endpoints[0].addresses = two.to_vec();
            }),
            (Field::MacAddress, |s| s.endpoints[0].mac = Some([0; 6])),
            (Field::MacAddress, |s| s.endpoints[0].mac = Some([1, 0, 0, 0, 0, 1])),
        ];
        for (index, (field, spoil)) in cases.iter().enumerate() {
            let mut spec = good();
            spoil(&mut spec);
            assert_eq!(spec.check().unwrap_err().field, *field, "case {index}");
        }
    }

    #[test]
    fn restart_policies_are_parsed_and_applied() {
        for text in ["no", "always", "unless-stopped", "on-failure", "on-failure:3"] {
            assert_eq!(text.parse::<Restart>().unwrap().to_string(), text);
        }
        for bad in ["", "never", "on-failure:", "on-failure:x", "on-failure:+1", "always:3", "No"] {
            assert!(bad.parse::<Restart>().is_err(), "{bad}");
        }
        let limited = Restart::OnFailure { max: 2 };
        assert!(limited.follows(1, 1) && !limited.follows(1, 2) && !limited.follows(0, 0));
        assert!(Restart::Always.follows(0, 9) && !Restart::No.follows(1, 0));
    }
}
