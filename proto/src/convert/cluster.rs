//! Conversion of the cluster and its settings.

use std::{collections::BTreeMap, time::Duration};

use weft_model::{
    Cluster,
    object::{ClusterSpec, DAEMON_GRACE},
    spec::{Field, Invalid},
};

use super::value;
use crate::v1;

/// Bytes of a backup per message. gRPC implementations accept 4 MiB by default.
pub const BACKUP_PART_BYTES: usize = 1024 * 1024;
/// Warning for a cluster that was created with `--advertise-addr 127.0.0.1`.
pub const ONLY_NODE: &str =
    "the advertised address is a loopback address, so no other node can join";

/// Maximum size of the settings for Swarm in bytes.
const TUNING_MAX: usize = 64 * 1024;

/// Converts the cluster to its message, without its secrets.
pub fn cluster(cluster: &Cluster) -> v1::Cluster {
    v1::Cluster {
        id: cluster.id.to_string(),
        meta: Some(value::meta(&cluster.meta)),
        spec: Some(spec(&cluster.spec)),
        root_certificate: cluster.root_certificate.clone(),
    }
}

pub fn spec(spec: &ClusterSpec) -> v1::ClusterSpec {
    let ClusterSpec {
        pools,
        subnet_size,
        data_path_port,
        certificate_expiry,
        task_history_limit,
        encrypt_overlays,
        wireguard_port,
        key_rotation,
        autolock,
        swarm_tuning,
        daemon_grace_period,
        allow_faults,
        acme_directory,
        acme_ca,
        trusted_proxies,
        proxy_protocol,
        // The API shows the ingress network itself.
        manual_ingress: _,
        encrypt_ingress: _,
        // `Info` shows its effects.
    } = spec.clone();
    v1::ClusterSpec {
        default_address_pools: pools.iter().map(ToString::to_string).collect(),
        subnet_size: u32::from(subnet_size),
        data_path_port: u32::from(data_path_port),
        node_certificate_expiry: Some(value::duration(certificate_expiry)),
        task_history_limit,
        encrypt_overlays,
        wireguard_port: u32::from(wireguard_port),
        key_rotation: key_rotation.map(value::duration),
        autolock: autolock.is_some(),
        acme_directory: acme_directory.unwrap_or_default(),
        acme_ca: acme_ca.unwrap_or_default(),
        proxy_protocol: proxy_protocol.iter().map(ToString::to_string).collect(),
        trusted_proxies: trusted_proxies.iter().map(ToString::to_string).collect(),
        allow_faults,
        swarm_tuning: Some(v1::SwarmTuning { values: swarm_tuning }),
        daemon_grace_period: Some(value::duration(daemon_grace_period.unwrap_or(DAEMON_GRACE))),
    }
}

/// Returns the settings of a new cluster, with defaults for omitted ones. The caller generates the
/// key for autolock.
///
/// # Errors
/// The first field that cannot be parsed. The state checks the ranges.
pub fn spec_of_init(request: &v1::InitRequest) -> Result<ClusterSpec, Invalid> {
    let mut spec = ClusterSpec {
        encrypt_overlays: request.encrypt_overlays,
        allow_faults: request.allow_faults,
        ..ClusterSpec::default()
    };
    if request.wireguard_port != 0 {
        spec.wireguard_port = wireguard_port(request.wireguard_port)?;
    }
    if let Some(period) = value::span(Field::KeyRotation, request.key_rotation.as_ref())? {
        spec.key_rotation = key_rotation(period);
    }
    if !request.default_addr_pools.is_empty() {
        let pools = request.default_addr_pools.iter();
        spec.pools = pools
            .map(|text| value::prefix(Field::DefaultAddrPool, text))
            .collect::<Result<_, _>>()?;
    }
    if request.default_addr_pool_mask_length != 0 {
        let length = request.default_addr_pool_mask_length;
        spec.subnet_size = u8::try_from(length).map_err(|_| {
            Invalid::new(Field::DefaultAddrPoolMaskLength, length, "must be a prefix length")
        })?;
    }
    if request.data_path_port != 0 {
        let port = request.data_path_port;
        spec.data_path_port = u16::try_from(port)
            .map_err(|_| Invalid::new(Field::DataPathPort, port, "must be from 1024 to 49151"))?;
    }
    if let Some(expiry) = value::span(Field::CertExpiry, request.cert_expiry.as_ref())? {
        spec.certificate_expiry = expiry;
    }
    if let Some(limit) = request.task_history_limit {
        spec.task_history_limit = limit;
    }
    if let Some(tuning) = &request.swarm_tuning {
        spec.swarm_tuning = tuning_of(tuning)?;
    }
    Ok(spec)
}

/// Returns the settings with an administrator's changes, except for autolock, whose key the caller
/// generates.
///
/// # Errors
/// The first field that cannot be parsed. The state checks the ranges.
pub fn spec_of_update(
    present: &ClusterSpec,
    request: &v1::UpdateClusterRequest,
) -> Result<ClusterSpec, Invalid> {
    let v1::UpdateClusterRequest {
        task_history_limit,
        cert_expiry,
        manual_ingress,
        encrypt_overlays,
        wireguard_port,
        key_rotation,
        swarm_tuning,
        daemon_grace_period,
        allow_faults,
        acme_directory,
        acme_ca,
        trusted_proxies,
        proxy_protocol,
        // The caller reads the rest.
        autolock: _,
        version: _,
        request_id: _,
    } = request.clone();
    let mut next = present.clone();
    next.task_history_limit = task_history_limit.unwrap_or(next.task_history_limit);
    if let Some(expiry) = value::span(Field::CertExpiry, cert_expiry.as_ref())? {
        next.certificate_expiry = expiry;
    }
    next.allow_faults = allow_faults.unwrap_or(next.allow_faults);
    next.manual_ingress = manual_ingress.unwrap_or(next.manual_ingress);
    let given = |text: &String| !text.is_empty();
    next.acme_directory = acme_directory.or(next.acme_directory).filter(given);
    next.acme_ca = acme_ca.or(next.acme_ca).filter(given);
    for (field, list, texts) in [
        (Field::TrustedProxy, &mut next.trusted_proxies, trusted_proxies),
        (Field::ProxyProtocol, &mut next.proxy_protocol, proxy_protocol),
    ] {
        if !texts.is_empty() {
            *list =
                super::route::prefixes(field, &Vec::from_iter(texts.into_iter().filter(given)))?;
        }
    }
    next.encrypt_overlays = encrypt_overlays.unwrap_or(next.encrypt_overlays);
    if let Some(port) = wireguard_port {
        next.wireguard_port = self::wireguard_port(port)?;
    }
    if let Some(period) = value::span(Field::KeyRotation, key_rotation.as_ref())? {
        next.key_rotation = self::key_rotation(period);
    }
    if let Some(tuning) = &swarm_tuning {
        next.swarm_tuning = tuning_of(tuning)?;
    }
    let grace = value::span(Field::DaemonGracePeriod, daemon_grace_period.as_ref())?;
    next.daemon_grace_period = grace.or(next.daemon_grace_period);
    Ok(next)
}

fn tuning_of(wire: &v1::SwarmTuning) -> Result<BTreeMap<String, String>, Invalid> {
    let size: usize = wire.values.iter().map(|(path, value)| path.len() + value.len()).sum();
    if size > TUNING_MAX {
        return Err(Invalid::new(Field::SwarmTuning, size, format!("at most {TUNING_MAX} bytes")));
    }
    Ok(wire.values.clone())
}

fn wireguard_port(port: u32) -> Result<u16, Invalid> {
    u16::try_from(port)
        .map_err(|_| Invalid::new(Field::WireguardPort, port, "must be from 1024 to 65503"))
}

/// Returns the rotation period; 0 disables the rotation.
fn key_rotation(period: Duration) -> Option<Duration> {
    (period > Duration::ZERO).then_some(period)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_changes_only_given_fields() {
        let present = ClusterSpec { task_history_limit: 7, ..ClusterSpec::default() };
        let same = spec_of_update(&present, &v1::UpdateClusterRequest::default());
        assert_eq!(same, Ok(present.clone()));
        let request = v1::UpdateClusterRequest {
            encrypt_overlays: Some(true),
            wireguard_port: Some(4500),
            key_rotation: Some(value::duration(Duration::ZERO)),
            ..Default::default()
        };
        let next = spec_of_update(&present, &request).unwrap();
        assert_eq!((next.encrypt_overlays, next.wireguard_port), (true, 4500));
        assert_eq!((next.key_rotation, next.task_history_limit), (None, 7));
        let request = v1::UpdateClusterRequest { wireguard_port: Some(70_000), ..request };
        let wrong = spec_of_update(&present, &request).unwrap_err();
        assert!(wrong.to_string().contains("--wireguard-port"), "{wrong}");
    }

    #[test]
    fn omitted_settings_get_defaults() {
        assert_eq!(spec_of_init(&v1::InitRequest::default()), Ok(ClusterSpec::default()));
        let request = v1::InitRequest {
            default_addr_pools: vec!["10.8.0.0/16".into()],
            default_addr_pool_mask_length: 26,
            data_path_port: 5000,
            task_history_limit: Some(0),
            ..Default::default()
        };
        let given = spec(&spec_of_init(&request).unwrap());
        assert_eq!(given.default_address_pools, ["10.8.0.0/16"]);
        assert_eq!((given.subnet_size, given.data_path_port), (26, 5000));
        assert_eq!(given.task_history_limit, 0);
        let bad = v1::InitRequest { data_path_port: 70_000, ..Default::default() };
        assert_eq!(spec_of_init(&bad).unwrap_err().field, Field::DataPathPort);
    }
}
