//! Sockets of the published ports of services.
//!
//! The kernel translates a port whether or not another program listens on it, so each is bound
//! first. A holder owns the sockets, also while no daemon runs, and forwards the connections of
//! loopback clients.

use std::{collections::BTreeMap, net::SocketAddr};

use weft_overlay::{Ingress, Protocol, Scope};
use weft_worker_runtime::{ContainerId, Holders, HostPort, chain};

/// Ports that are not published on this node, with the reason.
pub type UnavailablePorts = BTreeMap<(Protocol, u16), String>;

pub(super) struct PortHolder {
    holders: Holders,
    id: ContainerId,
    /// Sockets that were requested last.
    requested: Vec<HostPort>,
    unavailable: UnavailablePorts,
}

impl PortHolder {
    pub(super) fn new(holders: Holders) -> Self {
        let id = ContainerId::new("ingress").expect("letters are an ID");
        Self { holders, id, requested: Vec::new(), unavailable: UnavailablePorts::new() }
    }

    /// Binds exactly the ports of `ingress`.
    pub(super) async fn reserve(&mut self, ingress: &Ingress, scope: &Scope) -> UnavailablePorts {
        let wanted = sockets(ingress);
        if ingress.networks.is_empty() {
            if self.holders.exists(&self.id) {
                self.holders.end(&self.id).await;
            }
            self.unavailable.clear();
        } else if wanted != self.requested || scope.verifies() {
            self.bind(ingress, &wanted).await;
        }
        self.requested = wanted;
        self.unavailable.clone()
    }

    async fn bind(&mut self, ingress: &Ingress, wanted: &[HostPort]) {
        let (failed, why) = match self.holders.publish(&self.id, wanted).await {
            Ok(in_use) => (in_use, "is in use by another program or container".to_owned()),
            // Ports that were bound before stay published: the kernel needs no holder for that.
            Err(error) => {
                let new = |port: &&HostPort| {
                    !self.requested.contains(port)
                        || self.unavailable.keys().any(|key| is(port, key))
                };
                let why = format!("cannot be reserved: {}", chain(&error));
                (wanted.iter().filter(new).copied().collect(), why)
            }
        };
        let before = std::mem::take(&mut self.unavailable);
        for key in ingress.ports.keys() {
            let Some(port) = failed.iter().find(|port| is(port, key)) else { continue };
            let reason = format!("port {}/{} {why}", port.listen.port(), port.protocol);
            if !before.contains_key(key) {
                tracing::warn!(reason, "failed to publish a port of a service");
            }
            self.unavailable.insert(*key, reason);
        }
    }
}

fn is(port: &HostPort, (protocol, number): &(Protocol, u16)) -> bool {
    (port.protocol, port.listen.port()) == (*protocol, *number)
}

fn sockets(ingress: &Ingress) -> Vec<HostPort> {
    let Some(proxied) = ingress.proxied else { return Vec::new() };
    let sockets = ingress.ports.iter().flat_map(|(&(protocol, number), port)| {
        port.addresses.iter().map(move |address| HostPort {
            protocol,
            listen: SocketAddr::new(*address, number),
            target: SocketAddr::new(proxied, number),
            proxy_protocol: port.proxy_protocol,
        })
    });
    sockets.collect()
}
