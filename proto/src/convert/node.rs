//! Conversion of nodes and their descriptions.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use weft_model::object::BrokenPath;
use weft_model::{
    Node, Rotation, Tunnel, WireguardBackend,
    object::{NodeAddresses, NodeDescription, NodePlugin, NodeState, NodeVolumes},
    spec::{Availability, Field, Invalid, NodeSpec, Role, check_volume_name},
    tunnel::tunnel_address,
};

use super::value;
use crate::v1;

/// Maximum length of a host name (`HOST_NAME_MAX` of Linux).
const HOSTNAME_MAX: usize = 64;
/// Maximum number of prefixes that the routes of a node may reserve.
const USED_PREFIXES_MAX: usize = 1_024;
/// Maximum number of labels of a daemon that are stored.
const LABELS_MAX: usize = 256;
/// Maximum size of a stored label of a daemon in bytes.
const LABEL_MAX: usize = 1_024;
/// Maximum number of plugins that are stored for a node.
const PLUGINS_MAX: usize = 256;
/// Maximum number of unavailable ports that are stored for a node.
const UNAVAILABLE_PORTS_MAX: usize = 1_024;

pub fn role(role: Role) -> v1::Role {
    match role {
        Role::Worker => v1::Role::Worker,
        Role::Manager => v1::Role::Manager,
    }
}

/// Parses a role; `None` if it is unspecified.
pub fn role_of(wire: i32) -> Result<Option<Role>, Invalid> {
    match v1::Role::try_from(wire) {
        Ok(v1::Role::Unspecified) => Ok(None),
        Ok(v1::Role::Worker) => Ok(Some(Role::Worker)),
        Ok(v1::Role::Manager) => Ok(Some(Role::Manager)),
        Err(_) => Err(Invalid::new(Field::Role, wire, "must be worker or manager")),
    }
}

pub fn availability(availability: Availability) -> v1::Availability {
    match availability {
        Availability::Active => v1::Availability::Active,
        Availability::Pause => v1::Availability::Pause,
        Availability::Drain => v1::Availability::Drain,
    }
}

/// Parses an availability; `None` if it is unspecified.
pub fn availability_of(wire: i32) -> Result<Option<Availability>, Invalid> {
    match v1::Availability::try_from(wire) {
        Ok(v1::Availability::Unspecified) => Ok(None),
        Ok(v1::Availability::Active) => Ok(Some(Availability::Active)),
        Ok(v1::Availability::Pause) => Ok(Some(Availability::Pause)),
        Ok(v1::Availability::Drain) => Ok(Some(Availability::Drain)),
        Err(_) => Err(Invalid::new(Field::Availability, wire, "must be active, pause or drain")),
    }
}

pub fn state(state: NodeState) -> v1::NodeState {
    match state {
        NodeState::Unknown => v1::NodeState::Unknown,
        NodeState::Ready => v1::NodeState::Ready,
        NodeState::Silent => v1::NodeState::Silent,
        NodeState::Down => v1::NodeState::Down,
    }
}

pub fn spec(spec: &NodeSpec) -> v1::NodeSpec {
    let NodeSpec { role, availability, labels, down_after, relay } = spec.clone();
    v1::NodeSpec {
        role: self::role(role).into(),
        availability: self::availability(availability).into(),
        labels,
        down_after: down_after.map(value::duration),
        relay,
    }
}

/// Converts a node to its message. The status of a manager is not part of the state; only the
/// leader knows it.
pub fn node(node: &Node, manager: Option<v1::ManagerStatus>) -> v1::Node {
    let description = &node.description;
    v1::Node {
        unenforced: String::new(),
        id: node.id.to_string(),
        meta: Some(value::meta(&node.meta)),
        spec: Some(spec(&node.spec)),
        hostname: description.hostname.clone(),
        state: state(node.state).into(),
        stopped: node.is_stopped(),
        message: node.message.clone(),
        state_since: Some(value::timestamp(node.since)),
        addr: description.address.to_string(),
        data_path_addr: description.data_path.to_string(),
        private_addr: private_addr(description),
        closed: description.closed,
        no_vxlan: description.no_vxlan,
        disk_full: description.disk_full,
        broken_paths: description.broken_paths.iter().map(broken_path).collect(),
        os: description.os.clone(),
        architecture: description.architecture.clone(),
        engine_version: description.engine_version.clone(),
        engine_labels: description.labels.clone(),
        plugins: plugins(&description.plugins),
        nano_cpus: description.nano_cpus,
        memory_bytes: description.memory,
        manager,
        number: node.number,
        certificate_expires_at: description.certificate_expires.map(value::timestamp),
        tunnel: node.tunnel.as_ref().map(|own| tunnel(node.number, own)),
    }
}

/// Converts a node's WireGuard tunnel to its message. Only the leader knows the cluster's port, and
/// which nodes a key rotation waits for.
fn tunnel(number: u64, tunnel: &Tunnel) -> v1::NodeTunnel {
    let engine = match tunnel.engine {
        WireguardBackend::Kernel => v1::TunnelEngine::Kernel,
        WireguardBackend::Userspace => v1::TunnelEngine::Userspace,
    };
    let rotation = match tunnel.rotation {
        Rotation::Idle => v1::KeyRotation::Idle,
        Rotation::Wanted => v1::KeyRotation::Wanted,
        Rotation::Distributed { .. } => v1::KeyRotation::Distributed,
        Rotation::Switched { .. } => v1::KeyRotation::Switched,
    };
    let generation = tunnel.current.generation;
    let address = tunnel_address(number, generation);
    v1::NodeTunnel {
        engine: engine.into(),
        reason: tunnel.reason.clone(),
        lanes: u32::from(tunnel.lanes),
        public_key: tunnel.current.public.0.to_vec(),
        generation,
        since: Some(value::timestamp(tunnel.since)),
        rotation: rotation.into(),
        address: address.map(|address| address.to_string()).unwrap_or_default(),
        port: 0,
        waiting_for: Vec::new(),
    }
}

fn plugins(plugins: &BTreeSet<NodePlugin>) -> Vec<v1::NodePlugin> {
    let plugins = plugins.iter().cloned();
    plugins.map(|NodePlugin { kind, name }| v1::NodePlugin { kind, name }).collect()
}

pub fn description(description: &NodeDescription) -> v1::NodeDescription {
    let NodeDescription {
        hostname,
        address,
        data_path,
        private,
        os,
        architecture,
        engine_version,
        nano_cpus,
        memory,
        used_prefixes,
        wide_routes,
        volumes:
            NodeVolumes {
                filled,
                mounted,
                defined,
                global,
                held,
                on_disk,
                remote,
                empty,
                given_up,
                unknown_after: _,
                owners,
                ids,
                other_paths,
            },
        local_networks,
        certificate_expires,
        plugins,
        no_ipv6,
        machine,
        labels,
        certificate_root,
        trusted_root,
        unavailable_ports,
        input_firewall,
        closed,
        no_vxlan,
        disk_full,
        health,
        was_open,
        second_address,
        host_addresses,
        broken_paths,
        // Only the leader sets this.
        stopped: _,
    } = description.clone();
    v1::NodeDescription {
        hostname,
        addr: address.to_string(),
        data_path_addr: data_path.to_string(),
        private_addr: private.map(|it| it.address.to_string()).unwrap_or_default(),
        private_data_path_addr: private.map(|it| it.data_path.to_string()).unwrap_or_default(),
        os,
        architecture,
        engine_version,
        nano_cpus,
        memory_bytes: memory,
        used_prefixes: used_prefixes.iter().map(ToString::to_string).collect(),
        wide_routes: wide_routes.iter().map(ToString::to_string).collect(),
        filled_volumes: filled,
        mounted_volumes: mounted,
        defined_volumes: defined.into_iter().collect(),
        global_volumes: global,
        held_volumes: held.into_iter().collect(),
        on_disk_volumes: on_disk.into_iter().collect(),
        remote_volumes: remote.into_iter().collect(),
        empty_volumes: empty,
        given_up_volumes: given_up.into_iter().collect(),
        volume_owners: owners,
        volume_ids: ids.into_iter().map(|(name, id)| (name, id.0)).collect(),
        other_paths: other_paths.into_iter().collect(),
        local_networks: local_networks.into_iter().collect(),
        certificate_expires_at: certificate_expires.map(value::timestamp),
        plugins: self::plugins(&plugins),
        no_ipv6,
        machine,
        labels,
        certificate_root,
        trusted_root,
        unavailable_ports: unavailable_ports.into_iter().collect(),
        input_firewall,
        closed,
        no_vxlan,
        disk_full,
        health: Some(super::node_health::health(&health)),
        was_open,
        host_addresses: host_addresses.iter().map(ToString::to_string).collect(),
        second_address: second_address.map(|it| it.to_string()).unwrap_or_default(),
        broken_paths: broken_paths.iter().map(broken_path).collect(),
    }
}

/// Returns the node's own address for control connections, or nothing if it announces that one.
pub fn private_addr(description: &NodeDescription) -> String {
    let private = description.private.map(|it| it.address).filter(|it| *it != description.address);
    private.map(|address| address.to_string()).unwrap_or_default()
}

/// Parses a node description from its message.
pub fn description_of(wire: &v1::NodeDescription) -> Result<NodeDescription, Invalid> {
    let v1::NodeDescription {
        hostname,
        addr,
        data_path_addr,
        private_addr,
        private_data_path_addr,
        os,
        architecture,
        engine_version,
        nano_cpus,
        memory_bytes,
        used_prefixes,
        wide_routes,
        filled_volumes,
        mounted_volumes,
        defined_volumes,
        global_volumes,
        held_volumes,
        on_disk_volumes,
        remote_volumes,
        empty_volumes,
        given_up_volumes,
        volume_owners,
        volume_ids,
        other_paths,
        local_networks,
        certificate_expires_at,
        plugins,
        no_ipv6,
        machine,
        labels,
        certificate_root,
        trusted_root,
        unavailable_ports,
        input_firewall,
        closed,
        no_vxlan,
        disk_full,
        health,
        was_open,
        second_address,
        host_addresses,
        broken_paths,
    } = wire.clone();
    let clean = hostname.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
    if hostname.is_empty() || hostname.len() > HOSTNAME_MAX || !clean {
        let reason = format!("must be a host name of 1 to {HOSTNAME_MAX} characters");
        return Err(Invalid::new(Field::NodeName, hostname, reason));
    }
    if used_prefixes.len() > USED_PREFIXES_MAX {
        let reason = format!("at most {USED_PREFIXES_MAX}");
        return Err(Invalid::new(Field::UsedPrefixCount, used_prefixes.len(), reason));
    }
    let prefixes = used_prefixes.iter();
    let plugins = plugins.iter().filter(|it| it.kind.len() + it.name.len() <= LABEL_MAX);
    let plugins = plugins.take(PLUGINS_MAX).cloned();
    let ports = unavailable_ports.iter().take(UNAVAILABLE_PORTS_MAX);
    // A daemon with more or larger labels is still admitted.
    let labels = labels.iter().filter(|(key, value)| key.len() + value.len() <= LABEL_MAX);
    let address: SocketAddr = value::parse(Field::AdvertiseAddr, &addr, "ADDRESS:PORT")?;
    if address.port() == 0 {
        return Err(Invalid::new(Field::AdvertiseAddr, address, "the port may not be 0"));
    }
    let private = match private_addr.as_str() {
        "" => None,
        text => Some(NodeAddresses {
            address: value::parse(Field::PrivateAddress, text, "ADDRESS:PORT")?,
            data_path: value::address(Field::PrivateDataPathAddress, &private_data_path_addr)?,
        }),
    };
    Ok(NodeDescription {
        private,
        hostname,
        address,
        data_path: value::address(Field::DataPathAddr, &data_path_addr)?,
        os: word(Field::Os, &os)?,
        architecture: word(Field::Architecture, &architecture)?,
        engine_version: word(Field::EngineVersion, &engine_version)?,
        nano_cpus,
        memory: memory_bytes,
        used_prefixes: prefixes
            .map(|text| value::prefix(Field::UsedPrefix, text))
            .collect::<Result<_, _>>()?,
        wide_routes: (wide_routes.iter().take(USED_PREFIXES_MAX))
            .map(|text| value::prefix(Field::WideRoute, text))
            .collect::<Result<_, _>>()?,
        local_networks: (local_networks.into_iter().filter(|name| name.len() <= NETWORK_NAME_MAX))
            .take(NodeDescription::NETWORKS_MAX)
            .collect(),
        volumes: NodeVolumes {
            filled: volumes(&filled_volumes)?,
            mounted: volumes(&mounted_volumes)?,
            defined: volume_names(defined_volumes)?,
            global: global_volumes
                .into_iter()
                .filter(|(name, plugin)| {
                    name.len() <= 255 && weft_model::spec::check_volume_driver(plugin).is_ok()
                })
                .take(NodeVolumes::MAX)
                .collect(),
            held: volume_names(held_volumes)?,
            on_disk: volume_names(on_disk_volumes)?,
            remote: volume_names(remote_volumes)?,
            empty: volumes(&empty_volumes)?,
            given_up: volume_names(given_up_volumes)?,
            ids: (volume_ids.into_iter().filter(|(name, _)| name.len() <= 255))
                .map(|(name, id)| (name, weft_model::object::VolumeId(id)))
                .take(2 * NodeVolumes::MAX)
                .collect(),
            other_paths: (other_paths
                .into_iter()
                .filter(|path| path.starts_with('/') && path.len() <= 1_024))
            .take(NodeVolumes::MAX)
            .collect(),
            owners: volume_owners
                .into_iter()
                .filter(|(name, stack)| name.len().max(stack.len()) <= 255)
                .take(2 * NodeVolumes::MAX)
                .collect(),
            unknown_after: None,
        },
        certificate_expires: certificate_expires_at.as_ref().map(value::time),
        plugins: plugins.map(|v1::NodePlugin { kind, name }| NodePlugin { kind, name }).collect(),
        no_ipv6,
        machine: word(Field::Machine, &machine)?,
        labels: labels.take(LABELS_MAX).map(|(key, value)| (key.clone(), value.clone())).collect(),
        certificate_root: word(Field::CertificateRoot, &certificate_root)?,
        trusted_root: word(Field::TrustedRoot, &trusted_root)?,
        input_firewall: word(Field::Firewall, &input_firewall)?,
        closed,
        no_vxlan,
        disk_full,
        health: super::node_health::health_of(health.unwrap_or_default()),
        was_open,
        second_address: second_address.parse().ok(),
        host_addresses: host_addresses
            .iter()
            .take(NodeDescription::ADDRESSES_MAX)
            .flat_map(|text| text.parse())
            .collect(),
        broken_paths: broken_paths
            .into_iter()
            .filter_map(broken_path_of)
            .take(BrokenPath::MAX)
            .collect(),
        unavailable_ports: ports
            .map(|port| word(Field::UnavailablePort, port))
            .collect::<Result<_, _>>()?,
        stopped: false,
    })
}

/// Longer names are not valid, and would only fill the log.
const NETWORK_NAME_MAX: usize = 255;

fn volumes(wire: &BTreeMap<String, u64>) -> Result<BTreeMap<String, u64>, Invalid> {
    let kept = wire.iter().take(NodeVolumes::MAX);
    kept.map(|(name, value)| check_volume_name(name).map(|()| (name.clone(), *value))).collect()
}

fn volume_names(wire: Vec<String>) -> Result<BTreeSet<String>, Invalid> {
    let kept = wire.into_iter().take(NodeVolumes::MAX);
    kept.map(|name| check_volume_name(&name).map(|()| name)).collect()
}

/// Accepts a short text that can be shown in tables.
fn word(field: Field, text: &str) -> Result<String, Invalid> {
    let clean = text.len() <= HOSTNAME_MAX && text.chars().all(|c| !c.is_control());
    if clean {
        return Ok(text.to_owned());
    }
    let reason = format!("must be at most {HOSTNAME_MAX} bytes without control characters");
    Err(Invalid::new(field, text, reason))
}

fn broken_path(
    &BrokenPath { peer, encrypted, outward, detour, lossy }: &BrokenPath,
) -> v1::BrokenPath {
    v1::BrokenPath { peer_id: peer.to_string(), encrypted, outward, detour, lossy }
}

fn broken_path_of(wire: v1::BrokenPath) -> Option<BrokenPath> {
    let v1::BrokenPath { peer_id, encrypted, outward, detour, lossy } = wire;
    Some(BrokenPath { peer: peer_id.parse().ok()?, encrypted, outward, detour, lossy })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn valid() -> NodeDescription {
        NodeDescription {
            hostname: "n1".into(),
            address: "[2001:db8::1]:2377".parse().unwrap(),
            data_path: "10.0.0.1".parse().unwrap(),
            private: Some(NodeAddresses {
                address: "[fd00::1]:2377".parse().unwrap(),
                data_path: "172.31.0.1".parse().unwrap(),
            }),
            os: "linux".into(),
            architecture: "x86_64".into(),
            engine_version: "0.1".into(),
            nano_cpus: 2_000_000_000,
            memory: 1 << 30,
            used_prefixes: ["10.0.0.0/24".parse().unwrap()].into(),
            local_networks: ["lan".into()].into(),
            wide_routes: ["10.0.0.0/8".parse().unwrap()].into(),
            volumes: NodeVolumes {
                filled: [("db".into(), 7)].into(),
                ids: [("db".into(), weft_model::object::VolumeId(3))].into(),
                other_paths: ["/mnt/nas".into()].into(),
                mounted: [("nfs".into(), 9)].into(),
                defined: ["nfs".into()].into(),
                global: [("big".into(), "nas".into())].into(),
                held: ["big".into()].into(),
                on_disk: ["disk".into()].into(),
                remote: ["nfs".into()].into(),
                empty: [("spare".into(), 8)].into(),
                given_up: ["db".into()].into(),
                owners: [("db".into(), "shop".into())].into(),
                unknown_after: None,
            },
            certificate_expires: Some(weft_model::Time(1_900_000_000_000)),
            plugins: [NodePlugin { kind: "Volume".into(), name: "acme/disk:2".into() }].into(),
            no_ipv6: true,
            machine: "0123456789abcdef".into(),
            labels: [("disk".to_owned(), "ssd".to_owned())].into(),
            certificate_root: "ab".repeat(32),
            trusted_root: "cd".repeat(32),
            unavailable_ports: ["8080/tcp".to_owned()].into(),
            input_firewall: "ufw".to_owned(),
            closed: true,
            no_vxlan: true,
            disk_full: true,
            health: weft_model::object::NodeHealth {
                start_error: "read-only".into(),
                ..Default::default()
            },
            host_addresses: "192.0.2.9".parse().into_iter().collect(),
            was_open: true,
            second_address: "2001:db8::1".parse().ok(),
            broken_paths: vec![BrokenPath {
                peer: weft_model::NodeId::from_bytes([2; 32]),
                encrypted: true,
                outward: false,
                detour: true,
                lossy: true,
            }],
            stopped: false,
        }
    }

    #[test]
    fn description_is_preserved_and_errors_name_the_field() {
        assert_eq!(description_of(&description(&valid())), Ok(valid()));
        let cases: [(Field, fn(&mut v1::NodeDescription)); 6] = [
            (Field::NodeName, |d| d.hostname = "a b".into()),
            (Field::NodeName, |d| d.hostname = String::new()),
            (Field::AdvertiseAddr, |d| d.addr = "10.0.0.1".into()),
            (Field::AdvertiseAddr, |d| d.addr = "10.0.0.1:0".into()),
            (Field::DataPathAddr, |d| d.data_path_addr = "eth0".into()),
            (Field::UsedPrefixCount, |d| d.used_prefixes = vec!["10.0.0.0/8".into(); 1_025]),
        ];
        for (field, spoil) in cases {
            let mut wire = description(&valid());
            spoil(&mut wire);
            assert_eq!(description_of(&wire).unwrap_err().field, field);
        }
    }

    #[test]
    fn roles_and_availabilities_are_preserved() {
        for it in [Role::Worker, Role::Manager] {
            assert_eq!(role_of(role(it).into()), Ok(Some(it)));
        }
        for it in [Availability::Active, Availability::Pause, Availability::Drain] {
            assert_eq!(availability_of(availability(it).into()), Ok(Some(it)));
        }
        assert_eq!((role_of(0), availability_of(0)), (Ok(None), Ok(None)));
        assert!(role_of(9).is_err() && availability_of(9).is_err());
    }
}
