//! Published ports of services, and the ingress networks that carry them to the tasks.
//!
//! Every node has its own gateway address on an ingress network, stored as an auxiliary address
//! under the node's ID.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use weft_ipam::port::choose_port;

use super::{State, not_found};
use crate::{
    command::Applied,
    id::{NetworkId, NodeId, ServiceId},
    object::Network,
    rejected::Rejected,
    spec::{Field, Invalid, NetworkUse, Protocol, PublishMode, ServicePort, ServiceSpec},
};

/// Range of automatic ports, as in Docker.
const AUTOMATIC: (u16, u16) = (30_000, 32_767);

impl Network {
    /// Returns the addresses of a node on an ingress network.
    pub fn gateway_of(&self, node: NodeId) -> Vec<IpAddr> {
        let name = node.to_string();
        self.subnets.iter().filter_map(|subnet| subnet.auxiliary.get(&name).copied()).collect()
    }

    /// Returns the nodes that have addresses on an ingress network.
    pub fn gateway_nodes(&self) -> BTreeSet<NodeId> {
        let names = self.subnets.iter().flat_map(|subnet| subnet.auxiliary.keys());
        names.filter_map(|name| name.parse().ok()).collect()
    }
}

impl State {
    /// Returns whether the published ports of a service must be encrypted between the nodes.
    pub fn needs_encrypted_ingress(&self, spec: &ServiceSpec) -> bool {
        let mut networks = spec.networks.iter().filter_map(|usage| self.network(usage.network));
        networks.any(|network| network.encrypted)
            || self.cluster().is_some_and(|it| it.spec.encrypt_overlays || it.spec.encrypt_ingress)
    }

    /// Returns the ingress network for new tasks of a service, if it needs one and there is one.
    pub fn ingress_for(&self, spec: &ServiceSpec) -> Option<&Arc<Network>> {
        if !spec.needs_ingress() {
            return None;
        }
        let encrypted = self.needs_encrypted_ingress(spec);
        let suitable = self.ingress_networks().filter(|network| network.encrypted || !encrypted);
        suitable.min_by_key(|network| network.encrypted)
    }

    /// Returns the ingress networks: at most a plain and an encrypted one.
    pub fn ingress_networks(&self) -> impl Iterator<Item = &Arc<Network>> {
        self.networks.of(super::Referent::Ingress)
    }

    /// Returns the ingress networks that all nodes are part of: those with tasks, or with services
    /// that may get some.
    pub fn active_ingress_networks(&self) -> impl Iterator<Item = &Arc<Network>> {
        self.ingress_networks().filter(|network| {
            self.attachments_to(network.id).next().is_some()
                || self
                    .publishing_services()
                    .any(|service| self.enters_by(&service.spec, network.id))
        })
    }

    pub(super) fn enters_by(&self, spec: &ServiceSpec, network: NetworkId) -> bool {
        self.ingress_for(spec).is_some_and(|ingress| ingress.id == network)
    }

    /// Returns the networks of a new task. The ingress network is last, so that `eth0` is on a
    /// network of the user.
    pub(super) fn task_networks(&self, spec: &ServiceSpec) -> Result<Vec<NetworkUse>, Rejected> {
        let mut networks = spec.networks.clone();
        if spec.needs_ingress() {
            let ingress = self.ingress_for(spec).ok_or_else(|| not_found("network", "ingress"))?;
            networks.push(NetworkUse { network: ingress.id, aliases: Vec::new() });
        }
        if let Some(default) = self.default_network().filter(|_| spec.uses_default_network()) {
            networks.push(NetworkUse { network: default.id, aliases: Vec::new() });
        }
        Ok(networks)
    }

    /// Rejects a second ingress network of a kind, and one without IPv4.
    pub(super) fn check_ingress(&self, new: &Network) -> Result<(), Rejected> {
        let invalid = |reason: String| Invalid::new(Field::Ingress, "true", reason);
        if let Some(other) = self.ingress_networks().find(|n| n.encrypted == new.encrypted) {
            let name = &other.spec.name;
            let exists = invalid(format!("{name} is already the ingress network"));
            return Err(exists.hint(format!("weft network rm {name}")).into());
        }
        match super::families(new.subnets.iter().map(|subnet| &subnet.gateway)) {
            (1, 0 | 1) => Ok(()),
            _ => {
                Err(invalid("needs one IPv4 subnet and at most one IPv6 subnet".to_owned()).into())
            }
        }
    }

    pub(super) fn set_gateway(
        &mut self,
        id: NetworkId,
        node: NodeId,
        addresses: &[IpAddr],
    ) -> Result<Applied, Rejected> {
        if !addresses.is_empty() {
            self.take_addresses(id, addresses)?;
        }
        let mut next = Network::clone(self.network(id).ok_or_else(|| not_found("network", id))?);
        let former = next.gateway_of(node);
        for subnet in &mut next.subnets {
            match addresses.iter().find(|address| subnet.cidr.contains(*address)) {
                Some(address) => subnet.auxiliary.insert(node.to_string(), *address),
                None => subnet.auxiliary.remove(&node.to_string()),
            };
        }
        self.networks.insert_mut(id, Arc::new(next));
        self.release_addresses(id, &former);
        Ok(Applied::of(id))
    }

    /// Chooses the automatic ports of `spec`. Those of `present` keep their numbers.
    pub fn choose_ports(
        &self,
        spec: &mut ServiceSpec,
        present: &[ServicePort],
    ) -> Result<(), Rejected> {
        let all = self.publishing_services().flat_map(|service| &service.spec.ports);
        let taken: BTreeSet<_> = all.map(ServicePort::key).collect();
        let mut own: BTreeSet<_> = spec.ports.iter().map(ServicePort::key).collect();
        for port in spec.ports.iter_mut().filter(|port| port.published == 0) {
            let protocol = port.protocol;
            let kept = present.iter().find(|old| {
                let same = (old.protocol, old.target) == (protocol, port.target);
                old.automatic && same && !own.contains(&old.key())
            });
            let used = |n| taken.contains(&(protocol, n)) || own.contains(&(protocol, n));
            port.published = match kept {
                Some(old) => old.published,
                None => choose_port(AUTOMATIC, None, used).map_err(|full| Rejected::Exhausted {
                    pool: "the range of automatic ports".to_owned(),
                    detail: format!("{} of {} in use", full.used, full.size),
                    hint: "name a port: --publish PORT:TARGET".to_owned(),
                })?,
            };
            own.insert(port.key());
        }
        Ok(())
    }

    /// Rejects ports that the cluster or another service uses. Services may share a port in host
    /// mode: the scheduler keeps their tasks apart.
    pub(super) fn check_published(
        &self,
        own: Option<ServiceId>,
        spec: &ServiceSpec,
    ) -> Result<(), Rejected> {
        let mut networks = spec.networks.iter().filter_map(|usage| self.network(usage.network));
        if let Some(network) = networks.clone().find(|network| network.spec.is_default()) {
            let invalid = Invalid::new(Field::Network, &network.spec.name, "cannot be named");
            return Err(invalid.hint("a service without --network is on it").into());
        }
        if let Some(network) = networks.find(|network| network.spec.ingress) {
            let invalid = Invalid::new(Field::Network, &network.spec.name, "is an ingress network");
            return Err(invalid.hint("a service joins it with --publish").into());
        }
        let wanted: BTreeSet<_> = spec.ports.iter().map(ServicePort::key).collect();
        let others =
            self.publishing_services().filter(|it| !wanted.is_empty() && Some(it.id) != own);
        let rivals: Vec<_> = others
            .flat_map(|it| it.spec.ports.iter().map(move |port| (it.spec.name.as_str(), port)))
            .filter(|(_, port)| wanted.contains(&port.key()))
            .collect();
        for port in &spec.ports {
            if let Some(user) = self.user_of_port(&rivals, port) {
                return Err(Rejected::Forbidden {
                    what: format!("port {port} cannot be published"),
                    why: format!("it is already in use by {user}"),
                    hint: self.how_to_free(port).unwrap_or_else(|| {
                        "choose another port; weft service ls shows those in use".to_owned()
                    }),
                });
            }
        }
        Ok(())
    }

    /// `rivals` are ports of other services, with their names.
    fn user_of_port(&self, rivals: &[(&str, &ServicePort)], port: &ServicePort) -> Option<String> {
        let cluster = &self.cluster()?.spec;
        let udp = [cluster.data_path_port, cluster.wireguard_port].map(|n| (Protocol::Udp, n));
        let addresses = self.nodes().flat_map(|node| node.description.addresses());
        let tcp = addresses.map(|it| (Protocol::Tcp, it.address.port()));
        let gateways = self.devices().map(|(_, it)| (Protocol::Udp, it.gateway.port));
        if tcp.chain(udp).chain(gateways).any(|key| key == port.key()) {
            return Some("the cluster itself".to_owned());
        }
        let collides = |other: &ServicePort| {
            other.key() == port.key() && [other.mode, port.mode].contains(&PublishMode::Ingress)
        };
        let (user, _) = rivals.iter().find(|(_, other)| collides(other))?;
        Some(format!("service {user}"))
    }

    fn how_to_free(&self, port: &ServicePort) -> Option<String> {
        let present = Some(self.cluster()?.spec.wireguard_port)
            .filter(|it| port.key() == (Protocol::Udp, *it))?;
        let free = (52_820..65_000)
            .step_by(1000)
            .find(|it| *it != present && !self.publishes_near(*it))?;
        Some(format!(
            "move the cluster's WireGuard, and open its new port in the provider's firewall: weft cluster update --wireguard-port {free}"
        ))
    }

    /// Returns whether a service has one of the ports of links, relays and devices that go with a
    /// WireGuard port.
    pub(super) fn publishes_near(&self, first: u16) -> bool {
        let used = first.saturating_sub(2)..first.saturating_add(2 * crate::tunnel::LANES_MAX);
        let mut ports = self.publishing_services().flat_map(|it| &it.spec.ports);
        ports.any(|port| port.protocol == Protocol::Udp && used.contains(&port.published))
    }
}
