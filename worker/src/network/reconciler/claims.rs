//! Ports that are free only because their container has yet to start again, as after a reboot.
//! Services and routes leave them alone.

use std::net::IpAddr;

use weft_model::{
    State,
    object::{PortBinding, Wanted},
    spec::{HTTP_PORT, HTTPS_PORT},
};
use weft_overlay::{Ingress, Protocol};

use super::UnavailablePorts;
use crate::host::ports::is_taken;

/// Returns the ports of services that a container is about to bind.
pub(super) fn against_services(state: &State, ingress: &Ingress) -> UnavailablePorts {
    claimed(state, |binding| {
        let port = ingress.ports.get(&(binding.protocol, binding.host_port));
        port.is_some_and(|port| port.addresses.iter().any(|own| overlap(*own, binding.host_ip)))
    })
}

/// Returns why the edge may not listen at `address`, or at all addresses.
pub(super) fn against_edge(state: &State, address: Option<IpAddr>) -> Option<String> {
    let ports = claimed(state, |binding| {
        binding.protocol == Protocol::Tcp
            && [HTTP_PORT, HTTPS_PORT].contains(&binding.host_port)
            && address.is_none_or(|own| overlap(own, binding.host_ip))
    });
    ports.into_values().next()
}

fn claimed(state: &State, conflicts: impl Fn(&PortBinding) -> bool) -> UnavailablePorts {
    let mut ports = UnavailablePorts::new();
    for container in state.containers().filter(|container| container.wanted == Wanted::Running) {
        for binding in container.ports.iter().filter(|binding| conflicts(binding)) {
            let PortBinding { protocol, host_ip, host_port, .. } = *binding;
            // Whoever has a port keeps it. For SCTP that is not known.
            if protocol != Protocol::Sctp && !is_taken(protocol, host_ip, host_port) {
                let name = &container.spec.name;
                let reason = format!("port {host_port}/{protocol} is in use by container {name}");
                ports.insert((protocol, host_port), reason);
            }
        }
    }
    ports
}

/// Returns whether two sockets with one port cannot listen at these addresses together.
fn overlap(first: IpAddr, second: IpAddr) -> bool {
    first.is_ipv4() == second.is_ipv4()
        && (first == second || first.is_unspecified() || second.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_address_or_family_is_no_conflict() {
        let table = [
            ("0.0.0.0", "192.0.2.1", true),
            ("192.0.2.1", "192.0.2.1", true),
            ("192.0.2.1", "192.0.2.2", false),
            ("0.0.0.0", "2001:db8::1", false),
            ("2001:db8::1", "::", true),
        ];
        for (first, second, expected) in table {
            let found = overlap(first.parse().unwrap(), second.parse().unwrap());
            assert_eq!(found, expected, "{first} and {second}");
        }
    }
}
