//! Defaults for new networks and containers, from the flags and the file.

use weft_docker_types::values;

use super::file::File;
use crate::args::NetworkDefaults;

/// Merges the flags with the keys of the file and validates the result.
pub(super) fn network(flags: &NetworkDefaults, file: &File) -> anyhow::Result<NetworkDefaults> {
    let mut all = flags.clone();
    all.bridge = all.bridge.or_else(|| file.bridge.clone());
    if let (None, Some(text)) = (all.bip, &file.bip) {
        all.bip = Some(parsed("bip", text, values::cidr)?);
    }
    if let (None, Some(text)) = (all.fixed_cidr, &file.fixed_cidr) {
        all.fixed_cidr = Some(parsed("fixed-cidr", text, values::cidr)?);
    }
    if let (None, Some(text)) = (all.ip, &file.ip) {
        all.ip = Some(parsed("ip", text, values::address)?);
    }
    all.mtu = all.mtu.or(file.mtu);
    all.icc = all.icc.or(file.icc);
    all.ip_forward = all.ip_forward.or(file.ip_forward);
    all.ip_forward_no_drop = all.ip_forward_no_drop.or(file.ip_forward_no_drop);
    all.overlay_routes = all.overlay_routes.or(file.overlay_routes);
    all.flows = all.flows.or(file.flows);
    all.preload_vips = all.preload_vips.or(file.preload_vips);
    all.open_cluster_ports = all.open_cluster_ports.or(file.open_cluster_ports);
    all.nftables = all.nftables.or(file.nftables);
    all.publish_respects_host_firewall =
        all.publish_respects_host_firewall.or(file.publish_respects_host_firewall);
    if all.dns.is_empty() {
        let servers = file.dns.iter().map(|text| parsed("dns", text, values::address));
        all.dns = servers.collect::<Result<_, _>>()?;
    }
    if all.dns_search.is_empty() {
        all.dns_search.clone_from(&file.dns_search);
    }
    if all.dns_opt.is_empty() {
        all.dns_opt.clone_from(&file.dns_opt);
    }
    if all.default_address_pool.is_empty() {
        let pools = file.default_address_pool.iter();
        let pools = pools.map(|text| parsed("default-address-pool", text, values::address_pool));
        all.default_address_pool = pools.collect::<Result<_, _>>()?;
    }
    check(&all)?;
    Ok(all)
}

pub(super) fn parsed<T>(
    key: &str,
    text: &str,
    read: impl FnOnce(&str) -> Result<T, String>,
) -> anyhow::Result<T> {
    read(text).map_err(|why| anyhow::anyhow!("{key} {text:?}: {why}"))
}

/// Maximum length of an interface name (`IFNAMSIZ` without the NUL).
const DEVICE_NAME_MAX: usize = 15;

pub(super) fn check(network: &NetworkDefaults) -> anyhow::Result<()> {
    if let Some(bridge) = &network.bridge {
        anyhow::ensure!(
            network.bip.is_none() || bridge == "weft0",
            "--bip cannot be combined with --bridge: an existing bridge keeps its address"
        );
        let clean = !bridge.is_empty()
            && bridge.len() <= DEVICE_NAME_MAX
            && !matches!(bridge.as_str(), "." | "..")
            && bridge.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/' && byte != b':');
        anyhow::ensure!(clean, "--bridge {bridge:?}: not a valid interface name");
    }
    if let Some(bip) = network.bip {
        anyhow::ensure!(
            bip.addr() != bip.network() && (bip.addr().is_ipv6() || bip.addr() != bip.broadcast()),
            "--bip {bip}: must be the address of the bridge in its subnet, such as 192.168.5.1/24"
        );
    }
    if let (Some(bip), Some(part)) = (network.bip, network.fixed_cidr) {
        anyhow::ensure!(
            bip.trunc().contains(&part),
            "--fixed-cidr {part}: not within --bip {}",
            bip.trunc()
        );
    }
    Ok(())
}
