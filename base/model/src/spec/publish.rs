//! Published ports of a container. A range has one entry for each port, so nothing here compares
//! all pairs.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::{
    Field, Invalid, Protocol, RunSpec,
    bound::{BoundPorts, PortBinding},
};

/// Maximum number of published, and of exposed, ports of a container: all ports of each protocol,
/// with room to spare.
const PORTS_MAX: usize = 4 << 16;
const ANY_PORT: (u16, u16) = (1, u16::MAX);

/// Validates the number of published or exposed ports.
pub fn check_port_count(field: Field, count: usize) -> Result<(), Invalid> {
    if count > PORTS_MAX {
        return Err(Invalid::new(field, count, format!("at most {PORTS_MAX} ports")));
    }
    Ok(())
}

impl RunSpec {
    /// Returns the first of `bindings` that the user did not request.
    pub fn unrequested<'a>(&self, bindings: &'a [PortBinding]) -> Option<&'a PortBinding> {
        let mut ranges = BTreeMap::<(u16, Protocol, Option<IpAddr>), BTreeSet<_>>::new();
        for publish in &self.publish {
            let key = (publish.port, publish.protocol, publish.host_ip);
            ranges.entry(key).or_default().insert(publish.host_ports.unwrap_or(ANY_PORT));
        }
        let exposed: BTreeSet<_> = self.expose.iter().filter(|_| self.publish_all).collect();
        bindings.iter().find(|binding| {
            let PortBinding { host_ip, host_port, port, protocol } = **binding;
            let asked = |address| {
                let of_port = ranges.get(&(port, protocol, address)).into_iter();
                let mut below = of_port.flat_map(|all| all.range(..=(host_port, u16::MAX)).rev());
                below.any(|(_, last)| host_port <= *last)
            };
            !(asked(None) || asked(Some(host_ip)) || exposed.contains(&(port, protocol)))
        })
    }

    pub(super) fn check_publish(&self) -> Result<(), Invalid> {
        // Only the daemon knows its default address, so ports without one are compared apart.
        let (mut on_default, mut on_address) = (BTreeSet::new(), BoundPorts::default());
        for publish in &self.publish {
            let (first, last) = publish.host_ports.unwrap_or(ANY_PORT);
            let (port, protocol) = (publish.port, publish.protocol);
            let invalid = |reason| {
                Err(Invalid::new(
                    Field::Publish,
                    format!("{first}-{last}:{port}/{protocol}"),
                    reason,
                ))
            };
            if port == 0 || first == 0 || first > last {
                return invalid("ports must be from 1 to 65535, and ranges ascending");
            }
            if publish.host_ip.is_some_and(|address| address.is_multicast()) {
                return invalid("the address is multicast");
            }
            let twice = match publish.host_ip {
                _ if first != last => false,
                None => !on_default.insert((protocol, first)),
                Some(host_ip) => {
                    let binding = PortBinding { host_ip, host_port: first, port, protocol };
                    let known = on_address.user(&binding).is_some();
                    on_address.insert(&binding, ());
                    known
                }
            };
            if twice {
                return invalid("the host port is given twice");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{ContainerSpec, PublishSpec};

    #[test]
    fn all_ports_of_a_host_are_checked() {
        let (mut spec, protocol) = (RunSpec::new("a", ContainerSpec::default()), Protocol::Udp);
        let host_ip = IpAddr::from([192, 0, 2, 1]);
        let mut bindings = Vec::new();
        for port in 1..u16::MAX {
            let host_ports = Some((port, port));
            spec.publish.push(PublishSpec { host_ip: Some(host_ip), host_ports, port, protocol });
            bindings.push(PortBinding { host_ip, host_port: port, port, protocol });
        }
        assert_eq!((spec.check_publish(), spec.unrequested(&bindings)), (Ok(()), None));
        bindings.push(PortBinding { host_ip, host_port: 2, port: 1, protocol });
        assert_eq!(spec.unrequested(&bindings), bindings.last());
        spec.publish.push(PublishSpec { host_ip: None, host_ports: None, port: 1, protocol });
        assert_eq!(spec.unrequested(&bindings), None);
        spec.publish.push(spec.publish[7].clone());
        assert!(spec.check_publish().unwrap_err().reason.contains("twice"));
    }
}
