//! Assignments for faults. They say whom a fault affects. A node asks the managers when it begins
//! and ends, on connections that no fault cuts.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{Item, Key};
use crate::{
    fault::{FaultSpec, Party},
    id::NodeId,
    object::Node,
    state::State,
    time::Time,
};

/// A fault that concerns the receiving node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultItem {
    /// Tells faults with the same number apart, which a restored cluster can have.
    pub created: Time,
    pub spec: Arc<FaultSpec>,
    /// The nodes that the fault names.
    pub nodes: BTreeMap<NodeId, FaultedNode>,
}

/// A node in a fault, with the public and private addresses that no other node has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultedNode {
    pub hostname: String,
    /// Addresses of its cluster port.
    pub control: Vec<SocketAddr>,
    pub data_path: Vec<IpAddr>,
}

impl State {
    pub(super) fn add_faults(&self, node: NodeId, items: &mut BTreeMap<Key, Item>) {
        for fault in self.faults().filter(|it| self.nodes_of_fault(&it.spec).contains(&node)) {
            let named = fault.spec.parties().filter_map(Party::node).filter_map(|id| self.node(id));
            let item = FaultItem {
                created: fault.meta.created,
                spec: Arc::clone(&fault.spec),
                nodes: named.map(|it| (it.id, self.faulted_node(it))).collect(),
            };
            items.insert(Key::Fault(fault.id), Item::Fault(Arc::new(item)));
        }
    }

    fn faulted_node(&self, node: &Node) -> FaultedNode {
        let all =
            |it: &Node| [it.description.announced()].into_iter().chain(it.description.private);
        let others = || self.nodes().filter(|it| it.id != node.id).flat_map(|it| all(it));
        let control = all(node).map(|own| own.address);
        let data_path = all(node).map(|own| own.data_path);
        FaultedNode {
            hostname: node.description.hostname.clone(),
            control: control.filter(|own| others().all(|it| it.address != *own)).collect(),
            data_path: data_path.filter(|own| others().all(|it| it.data_path != *own)).collect(),
        }
    }
}
