//! Common objects for this crate's tests.

use weft_model::{
    Cluster, ClusterId, NodeId, Time,
    command::NewNode,
    object::{ClusterSpec, Meta, NodeDescription, Tokens},
    spec::{NodeSpec, Role},
};

pub(crate) fn node_id(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

/// Returns a cluster whose worker token is `[1; 16]`.
pub(crate) fn cluster(spec: ClusterSpec, now: Time) -> Cluster {
    Cluster {
        id: ClusterId::from_bytes([1; 32]),
        meta: Meta::new(now),
        spec,
        tokens: Tokens { worker: [1; 16], manager: [2; 16], extra: Vec::new() },
        root_certificate: String::new(),
        root_key: String::new(),
        next_number: 1,
        last_vni: None,
        root_rotation: None,
        former_roots: Vec::new(),
    }
}

/// Returns the node `n{number}` with the address 10.99.0.`number`.
pub(crate) fn new_node(number: u8, role: Role) -> NewNode {
    NewNode {
        id: node_id(number),
        spec: NodeSpec { role, ..NodeSpec::default() },
        description: NodeDescription {
            hostname: format!("n{number}"),
            address: format!("10.99.0.{number}:2377").parse().unwrap(),
            data_path: format!("10.99.0.{number}").parse().unwrap(),
            os: "linux".into(),
            architecture: "x86_64".into(),
            engine_version: String::new(),
            nano_cpus: 0,
            memory: 0,
            used_prefixes: Default::default(),
            certificate_expires: None,
            no_ipv6: false,
            machine: String::new(),
            certificate_root: String::new(),
            trusted_root: String::new(),
            unavailable_ports: Default::default(),
        },
    }
}
