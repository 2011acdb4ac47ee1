//! Published ports of a service.

use std::{fmt, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::{Field, Invalid, Protocol};

/// Maximum number of published ports of a service. Each takes up to 128 map elements on every node.
pub const SERVICE_PORTS_MAX: usize = 1_024;
const NAME_MAX: usize = 64;

/// The nodes that answer on a published port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PublishMode {
    /// All nodes.
    #[default]
    Ingress,
    /// The nodes of the tasks.
    Host,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServicePort {
    pub protocol: Protocol,
    /// Port of the tasks.
    pub target: u16,
    /// Port of the nodes. An automatic one is 0 until [`crate::State::choose_ports`].
    pub published: u16,
    /// Whether the leader chooses `published`.
    pub automatic: bool,
    pub mode: PublishMode,
    /// Address of the nodes; `None`: all addresses of both families.
    pub address: Option<IpAddr>,
    /// Whether a node uses only its own tasks.
    pub local: bool,
    /// Whether all connections from one client address go to the same task.
    pub affinity: bool,
    /// Whether each connection begins with a header of the PROXY protocol, version 2.
    pub proxy_protocol: bool,
    pub name: String,
}

impl ServicePort {
    /// Returns the protocol and number that the port occupies on a node.
    pub fn key(&self) -> (Protocol, u16) {
        (self.protocol, self.published)
    }

    /// Returns whether both are one port, published on two addresses that do not overlap.
    fn is_other_address_of(&self, other: &Self) -> bool {
        let settings =
            |port: &Self| (port.target, port.mode, port.local, port.affinity, port.proxy_protocol);
        let apart = self.address.zip(other.address).is_some_and(|(a, b)| {
            a.is_ipv4() != b.is_ipv4() || (a != b && !a.is_unspecified() && !b.is_unspecified())
        });
        apart && settings(self) == settings(other)
    }

    fn check(&self, host_network: bool) -> Result<(), Invalid> {
        let invalid = |reason: &str| Invalid::new(Field::PublishedPort, self, reason);
        if self.target == 0 {
            return Err(invalid("the target port must be from 1 to 65535"));
        }
        if self.protocol == Protocol::Sctp {
            return Err(invalid("services publish tcp and udp").hint("use --network host for sctp"));
        }
        if self.address.is_some_and(|address| address.is_multicast()) {
            return Err(invalid("a multicast address cannot be published"));
        }
        if self.proxy_protocol && (self.protocol != Protocol::Tcp || self.affinity) {
            return Err(invalid("the PROXY protocol needs tcp, and excludes affinity"));
        }
        if self.name.len() > NAME_MAX {
            return Err(invalid(&format!("its name may have at most {NAME_MAX} bytes")));
        }
        let direct = self.mode == PublishMode::Host
            && self.published == self.target
            && self.address.is_none()
            && !self.proxy_protocol;
        if host_network && !direct {
            let reason = "tasks on the host's network listen on the node's ports themselves";
            return Err(invalid(reason).hint("remove --publish or --network host"));
        }
        Ok(())
    }
}

impl fmt::Display for ServicePort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = if self.published == 0 { self.target } else { self.published };
        write!(f, "{number}/{}", self.protocol)
    }
}

pub(super) fn check_ports(ports: &[ServicePort], host_network: bool) -> Result<(), Invalid> {
    if ports.len() > SERVICE_PORTS_MAX {
        let reason = format!("at most {SERVICE_PORTS_MAX}");
        let invalid = Invalid::new(Field::PublishedPortCount, ports.len(), reason);
        return Err(invalid.hint("use --network host for large ranges"));
    }
    for (index, port) in ports.iter().enumerate() {
        port.check(host_network)?;
        let collides =
            |other: &ServicePort| other.key() == port.key() && !port.is_other_address_of(other);
        if port.published != 0 && ports[..index].iter().any(collides) {
            let hint = "repeat a port only with another address and the same target";
            return Err(Invalid::new(Field::PublishedPort, port, "is given twice").hint(hint));
        }
    }
    Ok(())
}
