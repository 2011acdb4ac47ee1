//! Objects for the tests of this crate and of those that build on it.

use crate::{
    Cluster, ClusterId, Time,
    object::{ClusterSpec, Meta, NodeDescription, Tokens},
};

/// Returns a cluster without a root certificate, whose worker token is `[1; 16]`.
pub fn cluster() -> Cluster {
    Cluster {
        id: ClusterId::from_bytes([9; 32]),
        meta: Meta::new(Time(1)),
        spec: ClusterSpec::default(),
        tokens: Tokens { worker: [1; 16], manager: [2; 16], extra: Vec::new() },
        root_certificate: String::new(),
        root_key: String::new(),
        next_number: 1,
        last_vni: None,
        root_rotation: None,
        former_roots: Vec::new(),
        founded: crate::schema::LEVEL,
        former_backups: Default::default(),
        backup_key_is_saved: false,
    }
}

/// Returns the description of the node `n{number}` at 10.99.0.`number`.
pub fn description(number: u8) -> NodeDescription {
    NodeDescription {
        hostname: format!("n{number}"),
        address: ([10, 99, 0, number], 2377).into(),
        data_path: [10, 99, 0, number].into(),
        os: "linux".into(),
        architecture: "x86_64".into(),
        engine_version: crate::schema::VERSION.into(),
        nano_cpus: 1,
        memory: 1,
        used_prefixes: Default::default(),
        local_networks: Default::default(),
        wide_routes: Default::default(),
        volumes: Default::default(),
        certificate_expires: None,
        plugins: Default::default(),
        no_ipv6: false,
        machine: String::new(),
        labels: Default::default(),
        certificate_root: String::new(),
        trusted_root: String::new(),
        unavailable_ports: Default::default(),
        input_firewall: String::new(),
        closed: false,
        no_vxlan: false,
        disk_full: false,
        health: Default::default(),
        host_addresses: Default::default(),
        was_open: false,
        second_address: None,
        broken_paths: Vec::new(),
        stopped: false,
        private: None,
    }
}
