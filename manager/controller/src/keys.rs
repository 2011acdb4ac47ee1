//! Rotation of the keys for encrypted links, without interruption: each phase starts once all
//! affected nodes have applied the previous one. No node is skipped: an unreachable node blocks the
//! rotations of its peers until it reconnects or is removed.
//!
//! The applied revisions are in the leader's memory. A new leader waits until the nodes report them
//! again.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use weft_model::{Command, NetworkId, Node, NodeId, Rotation, State, Time, Tunnel};

use crate::Step;

/// Maximum number of concurrent rotations started by age: each makes all peers of the node
/// reconfigure three times.
const ROTATING_MAX: usize = 4;
/// The rotations of keys with the same age are spread over the last eighth of the period.
const SPREAD: u32 = 8;
/// Number of start times within that part, assigned by node number.
const STEPS: u32 = 32;

/// Revision that each node with a session has applied.
pub type Applied = BTreeMap<NodeId, u64>;

/// Decides which rotations to continue and which to start.
pub fn step(state: &State, applied: &Applied, now: Time) -> Step {
    let mut step = Step::default();
    let lags = Lags::new(state, applied);
    let mut active = 0;
    for (node, tunnel) in tunnels(state) {
        match progress(&lags, node, tunnel) {
            Progress::None | Progress::Blocked => {}
            Progress::Waiting => active += 1,
            Progress::Next => {
                active += 1;
                step.commands.push(rotate(node, tunnel));
            }
        }
    }
    begin(state, now, active, &mut step);
    step
}

/// Returns whether the next step depends on the nodes' progress.
pub fn awaits_nodes(state: &State) -> bool {
    tunnels(state).any(|(_, tunnel)| since(tunnel).is_some())
}

pub fn waits_for(state: &State, applied: &Applied, node: &Node) -> Vec<NodeId> {
    let Some(tunnel) = &node.tunnel else { return Vec::new() };
    let Some(at) = since(tunnel) else {
        return if tunnel.rotation == Rotation::Wanted { vec![node.id] } else { Vec::new() };
    };
    let mut asked = state.peers(node.id);
    asked.insert(node.id);
    asked.into_iter().filter(|id| applied.get(id).is_none_or(|applied| *applied < at)).collect()
}

enum Progress {
    None,
    /// Waiting for an unreachable node.
    Blocked,
    /// Waiting for connected nodes.
    Waiting,
    /// All nodes have applied the current phase.
    Next,
}

fn progress(lags: &Lags<'_>, node: &Node, tunnel: &Tunnel) -> Progress {
    let Some(at) = since(tunnel) else {
        return match tunnel.rotation {
            Rotation::Wanted if node.in_touch() => Progress::Waiting,
            Rotation::Wanted => Progress::Blocked,
            Rotation::Idle | Rotation::Distributed { .. } | Rotation::Switched { .. } => {
                Progress::None
            }
        };
    };
    let lag = lags.around(node);
    if lag.all >= at {
        Progress::Next
    } else if lag.away < at {
        Progress::Blocked
    } else {
        Progress::Waiting
    }
}

/// Returns the revision that all nodes must have applied before the next phase, if the rotation
/// waits for that.
fn since(tunnel: &Tunnel) -> Option<u64> {
    match tunnel.rotation {
        Rotation::Idle | Rotation::Wanted => None,
        Rotation::Distributed { at, .. } | Rotation::Switched { at, .. } => Some(at),
    }
}

/// The lowest revisions that a set of nodes has applied.
#[derive(Clone, Copy)]
struct Lag {
    /// Of all nodes.
    all: u64,
    /// Of the unreachable nodes.
    away: u64,
}

impl Lag {
    /// Of an empty set.
    const NONE: Self = Self { all: u64::MAX, away: u64::MAX };

    fn and(self, other: Self) -> Self {
        Self { all: self.all.min(other.all), away: self.away.min(other.away) }
    }
}

/// Progress of the nodes on each encrypted network, computed in one pass, because many rotations
/// may wait for the same node.
struct Lags<'a> {
    applied: &'a Applied,
    networks: BTreeMap<NetworkId, Lag>,
    /// Networks of the nodes whose rotations wait for others.
    of_rotating: BTreeMap<NodeId, BTreeSet<NetworkId>>,
}

impl<'a> Lags<'a> {
    fn new(state: &State, applied: &'a Applied) -> Self {
        let waiting = tunnels(state).filter(|(_, tunnel)| since(tunnel).is_some());
        let of_rotating = waiting.map(|(node, _)| (node.id, BTreeSet::new())).collect();
        let mut lags = Self { applied, networks: BTreeMap::new(), of_rotating };
        if lags.of_rotating.is_empty() {
            return lags;
        }
        for attachment in state.attachments() {
            let network = attachment.network;
            let encrypted = state.network(network).is_some_and(|network| network.encrypted);
            let Some(node) = attachment.node.and_then(|id| state.node(id)).filter(|_| encrypted)
            else {
                continue;
            };
            let lag = lags.of(node);
            let known = lags.networks.entry(network).or_insert(Lag::NONE);
            *known = known.and(lag);
            if let Some(networks) = lags.of_rotating.get_mut(&node.id) {
                networks.insert(network);
            }
        }
        lags
    }

    fn of(&self, node: &Node) -> Lag {
        let all = self.applied.get(&node.id).copied().unwrap_or_default();
        Lag { all, away: if node.in_touch() { u64::MAX } else { all } }
    }

    /// Returns the progress of a node with a waiting rotation, including its peers.
    fn around(&self, node: &Node) -> Lag {
        let networks = self.of_rotating.get(&node.id).into_iter().flatten();
        let lags = networks.filter_map(|network| self.networks.get(network));
        lags.fold(self.of(node), |lag, other| lag.and(*other))
    }
}

/// Starts the rotations that are due, the oldest keys first.
fn begin(state: &State, now: Time, active: usize, step: &mut Step) {
    let period = state.cluster().and_then(|cluster| cluster.spec.key_rotation);
    let Some(period) = period else { return };
    let idle = tunnels(state).filter(|(_, tunnel)| tunnel.rotation == Rotation::Idle);
    // Unreachable nodes start when they reconnect.
    let mut due: Vec<_> = idle
        .filter(|(node, _)| node.in_touch())
        .map(|(node, tunnel)| (tunnel.since + age(period, node.number), node, tunnel))
        .collect();
    due.sort_by_key(|(at, node, _)| (*at, node.number));
    let (ripe, later) = due.split_at(due.partition_point(|(at, ..)| *at <= now));
    let room = ROTATING_MAX.saturating_sub(active);
    step.commands.extend(ripe.iter().take(room).map(|(_, node, tunnel)| rotate(node, tunnel)));
    // The others start when one of the current rotations has progressed.
    step.wake_at = later.first().map(|(at, ..)| *at);
}

/// Returns the age at which a node's key is replaced: spread over time, and never later than the
/// period.
fn age(period: Duration, number: u64) -> Duration {
    let step = u32::try_from(number % u64::from(STEPS)).unwrap_or_default();
    period - period / SPREAD / STEPS * step
}

fn rotate(node: &Node, tunnel: &Tunnel) -> Command {
    Command::RotateKey { id: node.id, generation: tunnel.current.generation, from: tunnel.rotation }
}

/// Returns the nodes that have reported their keys.
fn tunnels(state: &State) -> impl Iterator<Item = (&Node, &Tunnel)> {
    state.nodes().filter_map(|node| Some((&**node, node.tunnel.as_ref()?)))
}

#[cfg(test)]
mod tests;
