//! Counters of a lane.

use std::{collections::BTreeMap, time::Duration};

use crate::{PeerStatus, Reason};

/// Counters since the engine started.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    peers: BTreeMap<u64, PeerStatus>,
    strangers: BTreeMap<Reason, u64>,
}

impl Counters {
    /// Counts a dropped packet of a node, or for it; `None` if its node is unknown.
    pub fn dropped(&mut self, node: Option<u64>, reason: Reason) {
        self.dropped_many(node, reason, 1);
    }

    pub fn dropped_many(&mut self, node: Option<u64>, reason: Reason, packets: u64) {
        let drops = match node {
            Some(node) => &mut self.peer(node).drops,
            None => &mut self.strangers,
        };
        *drops.entry(reason).or_default() += packets;
    }

    pub fn peer(&mut self, node: u64) -> &mut PeerStatus {
        self.peers.entry(node).or_default()
    }

    /// Removes the counters of nodes that are gone.
    pub fn keep(&mut self, wanted: impl Fn(u64) -> bool) {
        self.peers.retain(|node, _| wanted(*node));
    }

    pub fn merge(&mut self, other: Self) {
        for (node, theirs) in other.peers {
            let ours = self.peer(node);
            if ours.endpoint.is_none() {
                ours.round_trip = theirs.round_trip;
            }
            ours.endpoint = ours.endpoint.or(theirs.endpoint);
            ours.handshake_age = youngest(ours.handshake_age, theirs.handshake_age);
            ours.sent += theirs.sent;
            ours.received += theirs.received;
            add(&mut ours.drops, theirs.drops);
        }
        add(&mut self.strangers, other.strangers);
    }

    /// Returns the counters by node, and those of unknown nodes.
    pub fn into_parts(self) -> (BTreeMap<u64, PeerStatus>, BTreeMap<Reason, u64>) {
        (self.peers, self.strangers)
    }
}

/// Returns the shorter of two times, if there is any.
pub fn youngest(a: Option<Duration>, b: Option<Duration>) -> Option<Duration> {
    a.into_iter().chain(b).min()
}

fn add(to: &mut BTreeMap<Reason, u64>, from: BTreeMap<Reason, u64>) {
    for (reason, count) in from {
        *to.entry(reason).or_default() += count;
    }
}
