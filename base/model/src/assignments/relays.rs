//! Relays, and the nodes that need them: those that packets do not reach at their addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{
    id::NodeId,
    object::{Node, NodeAddresses, NodeState},
    spec::Role,
    state::State,
    tunnel::{PublicKey, WireguardBackend},
};

/// Most relays in use. A node registers at all of them, so that any two nodes share one.
pub const RELAYS_MAX: usize = 8;

/// The part of a node in a cluster that uses relays. Only relays get it, and nodes that may need them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayingItem {
    pub own: ReachItem,
    /// For a relay all other nodes; else the relays, and the peers that may need them.
    pub nodes: BTreeMap<NodeId, ReachItem>,
}

/// How a node can be reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReachItem {
    pub number: u64,
    pub hostname: String,
    pub engine: WireguardBackend,
    /// Public keys, the current one first.
    pub keys: Vec<PublicKey>,
    /// The announced addresses, and then the private ones.
    pub addresses: Vec<NodeAddresses>,
    /// Address of the other IP version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second: Option<std::net::IpAddr>,
    /// Whether packets that the node has not asked for are lost.
    pub is_closed: bool,
    pub is_relay: bool,
    /// Whether the managers have lost contact with the node.
    pub is_away: bool,
}

impl Node {
    /// Returns whether the node is to relay packets if other nodes need that.
    pub fn offers_relay(&self) -> bool {
        !self.description.closed && self.spec.relay.unwrap_or(self.spec.role == Role::Manager)
    }

    /// Returns the node as others know it; `None` before it has reported a key.
    pub(crate) fn reach(&self, is_relay: bool) -> Option<ReachItem> {
        let tunnel = self.tunnel.as_ref()?;
        Some(ReachItem {
            number: self.number,
            hostname: self.description.hostname.clone(),
            engine: tunnel.engine,
            keys: tunnel.keys().iter().map(|key| key.public).collect(),
            addresses: self.description.addresses().collect(),
            second: self.description.second_address,
            is_closed: self.description.no_vxlan,
            is_relay,
            is_away: matches!(self.state, NodeState::Silent | NodeState::Down),
        })
    }
}

impl State {
    /// Returns whether some node may need relays.
    pub fn uses_relays(&self) -> bool {
        self.nodes_without_vxlan().next().is_some() || self.has_detours()
    }

    pub(crate) fn has_detours(&self) -> bool {
        self.nodes().nth(2).is_some() && self.networks().any(|it| it.encrypted)
    }

    /// Returns the relays: first the nodes that were chosen by hand, then the oldest managers. Workers
    /// follow unless a node is closed, whose traffic they would carry all the time.
    fn relays(&self) -> BTreeSet<NodeId> {
        let all_open = self.nodes_without_vxlan().next().is_none();
        let stands_by =
            |node: &Node| all_open && node.spec.relay.is_none() && !node.description.closed;
        let mut offers =
            Vec::from_iter(self.nodes().filter(|it| it.offers_relay() || stands_by(it)));
        offers.sort_by_key(|node| (node.spec.relay.is_none(), !node.offers_relay(), node.number));
        offers.iter().take(RELAYS_MAX).map(|node| node.id).collect()
    }

    /// `peers` are the nodes that share an encrypted network with `own`.
    pub(super) fn relaying_item(
        &self,
        own: &Node,
        peers: &BTreeSet<NodeId>,
    ) -> Option<Arc<RelayingItem>> {
        if !self.uses_relays() {
            return None;
        }
        let relays = self.relays();
        let is_relay = relays.contains(&own.id);
        let needs_all = own.description.no_vxlan || self.has_detours();
        let needs_path =
            |node: &Node| peers.contains(&node.id) && (needs_all || node.description.no_vxlan);
        if !is_relay && !self.nodes().any(|node| needs_path(node)) {
            return None;
        }
        let others = self.nodes().filter(|node| node.id != own.id);
        let known = others.filter(|node| is_relay || relays.contains(&node.id) || needs_path(node));
        let nodes = known.filter_map(|it| Some((it.id, it.reach(relays.contains(&it.id))?)));
        Some(Arc::new(RelayingItem { own: own.reach(is_relay)?, nodes: nodes.collect() }))
    }
}
