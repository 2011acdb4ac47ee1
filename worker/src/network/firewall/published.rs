//! Published ports that pass the input rules of the host's firewall.

use std::collections::BTreeSet;

use weft_overlay::{
    Dataplane,
    kernel::{
        KernelError,
        firewall::{Chain, Hook, chains},
    },
};

use crate::network::defaults::Defaults;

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
