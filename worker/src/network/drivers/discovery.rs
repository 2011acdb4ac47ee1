//! Tells drivers of scope global the data path addresses of the nodes.

use std::{collections::BTreeSet, net::IpAddr};

use super::{
    Line, NetworkDrivers, notify,
    requests::{Node, Request},
};
use crate::{cluster::Source, network::desired::AssignmentIndex, plugins::Error};

/// Docker's number for the discovery of a node.
const NODE_DISCOVERY: u8 = 1;

impl NetworkDrivers {
    /// Keeps a driver informed once it has had a network on this node.
    pub(super) async fn announce(&self, name: &str, line: &mut Line) -> Result<(), Error> {
        if line.nodes.is_empty() && !self.records().has_global_network(name) {
            return Ok(());
        }
        self.tell_nodes(name, line).await
    }

    /// Tells a driver the differences between the nodes and those that it knows.
    pub(super) async fn tell_nodes(&self, name: &str, line: &mut Line) -> Result<(), Error> {
        let Some(nodes) = self.nodes().filter(|nodes| *nodes != line.nodes) else { return Ok(()) };
        let plugin = self.driver(name).await?;
        for node in &line.nodes - &nodes {
            notify(&plugin, "DiscoverDelete", &request(node)).await?;
            line.nodes.remove(&node);
        }
        let mut new = Vec::from_iter(&nodes - &line.nodes);
        // A driver needs its own address before it can connect to others.
        new.sort_by_key(|(_, is_own)| !*is_own);
        for node in new {
            notify(&plugin, "DiscoverNew", &request(node)).await?;
            line.nodes.insert(node);
        }
        Ok(())
    }

    /// Returns the nodes and whether each is this one; `None` while they are unknown.
    fn nodes(&self) -> Option<BTreeSet<(IpAddr, bool)>> {
        let (source, assignments) = self.assigned.borrow().clone();
        let indexed = AssignmentIndex::new(&assignments);
        let own = indexed.node.map(|node| node.data_path);
        let nodes = indexed.members().into_iter().map(|it| (it, Some(it) == own));
        (source != Source::None).then(|| nodes.collect())
    }
}

fn request((address, is_own): (IpAddr, bool)) -> Request<'static> {
    let bind_address = if is_own { address.to_string() } else { String::new() };
    let discovery_data = Node { address, bind_address, is_own };
    Request::Discover { discovery_type: NODE_DISCOVERY, discovery_data }
}
