//! The warning about ports of a container that pass the host's firewall.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use weft_model::{ContainerId, State};
use weft_proto::convert::port::passes_firewall;

use super::LocalEngine;
use crate::network::firewall::published::passed_firewall;

impl LocalEngine {
    /// Returns a warning if ports of a new container pass the host's firewall.
    pub(crate) async fn firewall_warning(&self, id: ContainerId) -> Option<String> {
        let ports =
            public_ports(&self.state(), id, self.defaults.ip).filter(|it| !it.is_empty())?;
        let defaults = Arc::clone(&self.defaults);
        let firewall =
            weft_proto::task::spawn_blocking(move || passed_firewall(&defaults)).await.ok()??;
        Some(passes_firewall(&ports, "this host", firewall))
    }
}

/// Returns the ports that a container publishes at other addresses than loopback.
fn public_ports(
    state: &State,
    id: ContainerId,
    default: Option<IpAddr>,
) -> Option<BTreeSet<String>> {
    let container = state.container(id)?;
    let (spec, mut endpoints) = (&container.spec, container.endpoints.iter());
    let of_network = endpoints.find_map(|it| state.network(it.spec.network)?.spec.host_binding());
    let is_public = |asked: Option<IpAddr>| {
        !asked.or(of_network).or(default).is_some_and(|it| it.is_loopback())
    };
    let named =
        spec.publish.iter().filter(|it| is_public(it.host_ip)).map(|it| match it.host_ports {
            Some((first, last)) if first == last => format!("{first}/{}", it.protocol),
            _ => format!("{}/{} of the container", it.port, it.protocol),
        });
    let exposed = spec.expose.iter().filter(|_| spec.publish_all && is_public(None));
    let exposed = exposed.map(|(port, protocol)| format!("{port}/{protocol} of the container"));
    Some(named.chain(exposed).collect())
}
