//! Choice of names, addresses and ports for containers of this node. Pure, except for a closure
//! that checks which ports other programs use.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use weft_ipam::port;
use weft_model::{
    AttachmentId, Container, NetworkId, Rejected, State,
    command::NewEndpoint,
    object::{BoundPorts, PortBinding},
    spec::{EndpointSpec, Protocol, Scope},
};
use weft_overlay::mac_for;

use super::plugins::Granted;
use crate::network::{defaults::Defaults, desired::own};

/// Chooses the endpoint of a container on a network. `leased` has the attachments on those of the
/// cluster.
pub(super) fn endpoint(
    state: &State,
    asked: &EndpointSpec,
    granted: &Granted,
    leased: &BTreeMap<NetworkId, AttachmentId>,
    ifname: String,
) -> Result<NewEndpoint, Rejected> {
    let held = leased.get(&asked.network).copied();
    let attachment = held.unwrap_or_else(|| AttachmentId::from_bytes(rand::random()));
    if let Some((addresses, mac)) = granted.get(&asked.network).cloned() {
        return Ok(NewEndpoint { attachment, mac: asked.mac.unwrap_or(mac), addresses, ifname });
    }
    let addresses = match asked.scope {
        Scope::Local => state.choose_addresses_beside(asked.network, &asked.addresses)?,
        // The managers choose them.
        Scope::Cluster => Vec::new(),
    };
    let derived = || mac_for(addresses.iter().copied()).0;
    let mac = asked.mac.unwrap_or_else(derived);
    Ok(NewEndpoint { attachment, mac, addresses, ifname })
}

/// Returns the first interface name that a container does not use.
pub(super) fn ifname(state: &State, container: &Container) -> String {
    let free = |name: &String| !state.has_interface(container, name);
    (0..).map(|index: u32| format!("eth{index}")).find(free).unwrap_or_default()
}

pub(super) struct Ports<'a> {
    pub state: &'a State,
    pub defaults: &'a Defaults,
    /// Whether the host has IPv6.
    pub v6: bool,
    /// Port that was chosen last.
    pub cursor: Option<u16>,
    /// Whether another program of the host uses a port.
    pub is_taken: &'a dyn Fn(Protocol, IpAddr, u16) -> bool,
}

/// The bindings of one start so far.
struct Chosen<'a> {
    bindings: Vec<PortBinding>,
    /// These bindings, and those of the other containers.
    used: BoundPorts<&'a str>,
}

impl Ports<'_> {
    pub fn choose(mut self, container: &Container) -> Result<Vec<PortBinding>, Rejected> {
        let spec = &container.spec;
        let mut chosen =
            Chosen { bindings: Vec::new(), used: self.state.ports_beside(container.id) };
        for publish in &spec.publish {
            let addresses = self.addresses(container, publish.host_ip);
            let (first, last) = publish.host_ports.unwrap_or((port::FIRST, port::LAST));
            let wanted = (publish.port, publish.protocol);
            self.add(&mut chosen, &addresses, wanted, (first, last))?;
        }
        if spec.publish_all {
            let done: BTreeSet<_> = spec.publish.iter().map(|p| (p.port, p.protocol)).collect();
            for wanted in spec.expose.iter().filter(|wanted| !done.contains(wanted)) {
                let addresses = self.addresses(container, None);
                let range = (port::FIRST, port::LAST);
                self.add(&mut chosen, &addresses, *wanted, range)?;
            }
        }
        Ok(chosen.bindings)
    }

    fn addresses(&self, container: &Container, asked: Option<IpAddr>) -> Vec<IpAddr> {
        let by_network = || {
            let mut networks = container.endpoints.iter();
            networks
                .find_map(|endpoint| self.state.network(endpoint.spec.network)?.spec.host_binding())
        };
        if let Some(address) = asked.or_else(by_network).or(self.defaults.ip) {
            return vec![address];
        }
        let mut all = vec![IpAddr::V4(Ipv4Addr::UNSPECIFIED)];
        all.extend(self.v6.then_some(IpAddr::V6(Ipv6Addr::UNSPECIFIED)));
        all
    }

    /// Binds the same port on all of the addresses.
    fn add(
        &mut self,
        chosen: &mut Chosen<'_>,
        addresses: &[IpAddr],
        (port, protocol): (u16, Protocol),
        (first, last): (u16, u16),
    ) -> Result<(), Rejected> {
        let bindings = |host_port| {
            let at = move |host_ip: &IpAddr| PortBinding {
                host_ip: *host_ip,
                host_port,
                port,
                protocol,
            };
            addresses.iter().map(at)
        };
        let used = |host_port| {
            bindings(host_port).any(|binding| {
                chosen.used.user(&binding).is_some()
                    || (self.is_taken)(protocol, binding.host_ip, host_port)
            })
        };
        // A port that the user has chosen is used as it is; a conflict then names its owner.
        let host_port = match first == last {
            true => first,
            false => port::choose_port((first, last), self.cursor, used).map_err(|full| {
                Rejected::Exhausted {
                    pool: full.pool,
                    detail: format!("{} of {} in use", full.used, full.size),
                    hint: "remove containers that publish ports, or specify a port".to_owned(),
                }
            })?,
        };
        self.cursor = Some(host_port);
        for binding in bindings(host_port) {
            chosen.used.insert(&binding, "");
            chosen.bindings.push(binding);
        }
        Ok(())
    }
}

/// Returns the exposed ports that a container does not publish.
pub(crate) fn unpublished(container: &Container) -> Vec<(u16, Protocol)> {
    let published: BTreeSet<_> = container.ports.iter().map(|it| (it.port, it.protocol)).collect();
    own::ports(container).into_iter().filter(|port| !published.contains(port)).collect()
}
