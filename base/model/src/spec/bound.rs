//! Published host ports, and an index of them for containers that publish tens of thousands.

use std::{collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::Protocol;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortBinding {
    /// Host address. `0.0.0.0` stands for all IPv4 addresses, `::` for all IPv6 addresses: two
    /// bindings.
    pub host_ip: IpAddr,
    pub host_port: u16,
    /// Port in the container.
    pub port: u16,
    pub protocol: Protocol,
}

/// Host ports in use, each with its user.
#[derive(Debug)]
pub struct BoundPorts<T>(BTreeMap<(Protocol, u16, bool), BTreeMap<IpAddr, T>>);

impl<T> Default for BoundPorts<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

fn key(binding: &PortBinding) -> (Protocol, u16, bool) {
    (binding.protocol, binding.host_port, binding.host_ip.is_ipv4())
}

impl<T> BoundPorts<T> {
    /// Records the user of a port, unless it has one on the same address.
    pub fn insert(&mut self, binding: &PortBinding, user: T) {
        self.0.entry(key(binding)).or_default().entry(binding.host_ip).or_insert(user);
    }

    /// Returns the user of a port that a packet for `binding` could also match.
    pub fn user(&self, binding: &PortBinding) -> Option<&T> {
        let users = self.0.get(&key(binding))?;
        // The unspecified address is the lowest of its family.
        let (lowest, user) = users.first_key_value()?;
        if lowest.is_unspecified() || binding.host_ip.is_unspecified() {
            return Some(user);
        }
        users.get(&binding.host_ip)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unspecified_address_overlaps_all_of_its_family() {
        let at = |address: &str, host_port| PortBinding {
            host_ip: address.parse().unwrap(),
            host_port,
            port: 80,
            protocol: Protocol::Tcp,
        };
        let mut bound = BoundPorts::default();
        bound.insert(&at("192.0.2.1", 1), "one");
        bound.insert(&at("0.0.0.0", 2), "all");
        for (binding, user) in [
            (at("192.0.2.1", 1), Some("one")),
            (at("192.0.2.2", 1), None),
            (at("0.0.0.0", 1), Some("one")),
            (at("192.0.2.2", 2), Some("all")),
            (at("::", 2), None),
            (PortBinding { protocol: Protocol::Udp, ..at("0.0.0.0", 2) }, None),
        ] {
            assert_eq!(bound.user(&binding).copied(), user, "{binding:?}");
        }
    }
}
