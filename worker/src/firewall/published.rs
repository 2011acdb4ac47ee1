//! Published ports that pass the input rules of the host's firewall.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use weft_model::{ContainerId, State};
use weft_overlay::{
    Dataplane,
    kernel::{
        KernelError,
        firewall::{Chain, Hook, chains},
    },
};
use weft_proto::convert::port::passes_firewall;

use crate::local::{Defaults, Local};

/// Returns the input chains of other firewalls; none if they cannot be read. Blocks.
pub fn input_chains() -> Vec<Chain> {
    let warn =
        |error: &KernelError| tracing::debug!(%error, "cannot read the rules of other firewalls");
    chains(Hook::Input).inspect_err(warn).unwrap_or_default()
}

/// Returns the name of a firewall that refuses incoming connections by default.
pub fn refusing(chains: &[Chain]) -> Option<&'static str> {
    chains.iter().find(|chain| chain.refuses).map(Chain::firewall)
}

/// Returns such a firewall of this host, if published ports pass it. Blocks.
pub fn passed_firewall(defaults: &Defaults) -> Option<&'static str> {
    let is_translated = defaults.nftables && !defaults.respects_firewall;
    is_translated.then(|| refusing(&input_chains()))?
}

/// Returns a warning if ports of a new container pass the host's firewall.
pub(crate) async fn warning(local: &Local, id: ContainerId) -> Option<String> {
    let ports = public_ports(&local.state(), id, local.defaults.ip).filter(|it| !it.is_empty())?;
    let defaults = Arc::clone(&local.defaults);
    let firewall = tokio::task::spawn_blocking(move || passed_firewall(&defaults)).await.ok()??;
    Some(passes_firewall(&ports, "this host", firewall))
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

/// Returns the ports that the kernel translates for other machines, such as `8080/tcp`.
pub(crate) fn translated(dataplane: &Dataplane) -> BTreeSet<String> {
    if !dataplane.host.nftables || dataplane.host.respects_firewall {
        return BTreeSet::new();
    }
    let own = dataplane.publish.iter().filter(|it| !it.host.is_loopback());
    let shared = dataplane.ingress.ports.iter().filter(|(_, port)| {
        !port.proxy_protocol && port.addresses.iter().any(|address| !address.is_loopback())
    });
    let all = own.map(|it| (it.protocol, it.host_port)).chain(shared.map(|(key, _)| *key));
    all.map(|(protocol, port)| format!("{port}/{protocol}")).collect()
}
