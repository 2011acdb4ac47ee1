//! Objects for the tests of this crate and of the manager.

use weft_model::{
    Cluster, ClusterId, NodeId, Time,
    command::NewNode,
    fixtures,
    object::{ClusterSpec, Meta, NodeDescription},
    spec::{NodeSpec, Role},
};

pub fn node_id(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

/// Returns a cluster whose worker token is `[1; 16]`.
pub fn cluster(spec: ClusterSpec, now: Time) -> Cluster {
    Cluster {
        id: ClusterId::from_bytes([1; 32]),
        meta: Meta::new(now),
        spec,
        ..fixtures::cluster()
    }
}

/// Returns the node `n{number}` with the address 10.99.0.`number`.
pub fn new_node(number: u8, role: Role) -> NewNode {
    NewNode {
        id: node_id(number),
        spec: NodeSpec { role, ..NodeSpec::default() },
        description: NodeDescription { nano_cpus: 0, memory: 0, ..fixtures::description(number) },
    }
}
