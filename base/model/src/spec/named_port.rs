//! Named ports of a service, which DNS lists in SRV records.

use serde::{Deserialize, Serialize};

use super::{Field, Invalid, Protocol, ServicePort};

/// Maximum number of named ports of a service. Each is a DNS name under each of its aliases.
const NAMED_PORTS_MAX: usize = 64;
/// Maximum length of a name: a DNS label, without its leading underscore.
const NAME_MAX: usize = 62;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedPort {
    /// In lower case.
    pub name: String,
    pub protocol: Protocol,
    /// Port of the tasks.
    pub port: u16,
    /// Whether all clients also get the tasks that are not ready. The service's own tasks always do.
    pub all_tasks: bool,
}

impl NamedPort {
    fn is_named_as(&self, other: &Self) -> bool {
        self.name == other.name && self.protocol == other.protocol
    }

    fn check(&self) -> Result<(), Invalid> {
        let invalid = |reason: &str| Invalid::new(Field::NamedPort, &self.name, reason);
        if !is_name(&self.name) {
            let reason = format!("the name must match [a-z0-9][a-z0-9_-]{{0,{}}}", NAME_MAX - 1);
            let hint = "peer=2380 is looked up as _peer._tcp.SERVICE";
            return Err(invalid(&reason).hint(hint));
        }
        if self.port == 0 {
            return Err(invalid("the port must be from 1 to 65535"));
        }
        Ok(())
    }
}

fn is_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    name.len() <= NAME_MAX
        && name.bytes().next().is_some_and(is_plain)
        && name.bytes().all(|byte| is_plain(byte) || b"_-".contains(&byte))
}

/// Returns the named ports, then the targets of the published ports whose names are free and fit
/// into a DNS name.
pub(super) fn listed(named: &[NamedPort], published: &[ServicePort]) -> Vec<NamedPort> {
    let mut listed = named.to_vec();
    for port in published.iter().filter_map(named_by) {
        if listed.len() < NAMED_PORTS_MAX && !listed.iter().any(|other| other.is_named_as(&port)) {
            listed.push(port);
        }
    }
    listed
}

/// Returns the port that the name of a published port stands for.
pub(super) fn named_by(published: &ServicePort) -> Option<NamedPort> {
    let name = Some(published.name.to_ascii_lowercase()).filter(|name| is_name(name))?;
    Some(NamedPort { name, protocol: published.protocol, port: published.target, all_tasks: false })
}

pub(super) fn check_named_ports(ports: &[NamedPort], host_network: bool) -> Result<(), Invalid> {
    if ports.len() > NAMED_PORTS_MAX {
        let reason = format!("at most {NAMED_PORTS_MAX} named ports");
        return Err(Invalid::new(Field::NamedPort, ports.len(), reason));
    }
    for (index, port) in ports.iter().enumerate() {
        port.check()?;
        let invalid = |reason: String| Invalid::new(Field::NamedPort, &port.name, reason);
        if ports[..index].iter().any(|other| other.is_named_as(port)) {
            let reason = format!("is given twice for {}", port.protocol);
            return Err(invalid(reason).hint("give each port a name of its own"));
        }
        if host_network {
            let reason = "the host's network has no names".to_owned();
            return Err(invalid(reason).hint("use an overlay network"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str, protocol: Protocol, port: u16) -> NamedPort {
        NamedPort { name: name.into(), protocol, port, all_tasks: false }
    }

    #[test]
    fn names_of_published_ports_are_listed_if_they_are_free_and_fit() {
        let published = [("HTTP", 80), ("Admin", 90), ("admin", 91), ("the web", 92), ("", 93)];
        let published = published.map(|(name, target)| ServicePort {
            name: name.into(),
            target,
            ..ServicePort::default()
        });
        let expected = [named("http", Protocol::Tcp, 81), named("admin", Protocol::Tcp, 90)];
        assert_eq!(listed(&expected[..1], &published), expected);
    }

    #[test]
    fn bad_named_ports_are_refused() {
        let tcp = |name: &str| named(name, Protocol::Tcp, 53);
        let both = [tcp("dns"), named("dns", Protocol::Udp, 53)];
        assert_eq!(check_named_ports(&both, false), Ok(()));
        assert!(check_named_ports(&both, true).is_err());
        let names = ["", "_peer", "a.b", "-a", "ü", &"a".repeat(63)].map(|name| vec![tcp(name)]);
        let many = (0..65).map(|number| tcp(&format!("p{number}"))).collect();
        let others = [vec![tcp("a"), tcp("a")], vec![named("a", Protocol::Tcp, 0)], many];
        for ports in names.into_iter().chain(others) {
            assert_eq!(check_named_ports(&ports, false).unwrap_err().field, Field::NamedPort);
        }
    }
}
