//! Liveness of nodes: a pure function of the state, of each node's last heartbeat, and of the time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;
use weft_model::{Command, Node, NodeId, State, object::NodeState};

use super::stopped::{STOPPED, has_members, mark};

/// The message is stored, so it names no time; that follows from the node's `since`.
const NO_HEARTBEAT: &str = "no heartbeat";

#[derive(Clone, Debug)]
pub struct Liveness {
    silent: Duration,
    down: Duration,
    /// Time since which this leader has known each node. Timeouts start then, so that a new leader
    /// gives all nodes the full time.
    known: BTreeMap<NodeId, Instant>,
    /// Numbers of the managers that do not answer Raft messages.
    pub unreachable: BTreeSet<u64>,
    /// Nodes whose last heartbeat was the report that their daemon is stopped.
    pub stopped: BTreeSet<NodeId>,
}

/// Changes to write, and the time of the next check.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Verdict {
    /// Changes of the nodes' states.
    pub commands: Vec<Command>,
    /// Time at which the next timeout expires.
    pub wake_at: Option<Instant>,
}

impl Liveness {
    /// Starts with a new leader: a node is silent after `silent`, and down after `down` unless it
    /// has a time of its own.
    pub fn new(silent: Duration, down: Duration) -> Self {
        let (unreachable, stopped) = Default::default();
        Self { silent, down, known: BTreeMap::new(), unreachable, stopped }
    }

    pub fn step(
        &mut self,
        state: &State,
        heard: &BTreeMap<NodeId, Instant>,
        now: Instant,
    ) -> Verdict {
        self.known.retain(|node, _| state.node(*node).is_some());
        let mut verdict = Verdict::default();
        for node in state.nodes() {
            let known = *self.known.entry(node.id).or_insert(now);
            let heard = heard.get(&node.id).copied();
            let (wanted, until) = self.judge(node, known, heard, now);
            let id = node.id;
            match wanted {
                Some((state, message)) if state != node.state => {
                    verdict.commands.push(Command::SetNodeState { id, state, message });
                }
                // The containers of the stopped daemon are no longer known to run.
                Some((NodeState::Silent, _)) if node.is_stopped() && has_members(state, id) => {
                    verdict.commands.push(mark(node, false));
                }
                Some(_) | None => {}
            }
            verdict.wake_at = verdict.wake_at.into_iter().chain(until).min();
        }
        verdict
    }

    /// Returns the new state of a node, if it is known, and when to check it again.
    fn judge(
        &self,
        node: &Node,
        known: Instant,
        heard: Option<Instant>,
        now: Instant,
    ) -> (Option<(NodeState, String)>, Option<Instant>) {
        if let Some(heard) = heard.filter(|heard| now.duration_since(*heard) < self.silent) {
            let ready = (NodeState::Ready, "connected".to_owned());
            return (
                (!self.stopped.contains(&node.id)).then_some(ready),
                Some(heard + self.silent),
            );
        }
        // If the former leader's host has failed, nodes need a few seconds to notice it and to find
        // this leader.
        let on_the_way = heard.is_none() && !self.unreachable.contains(&node.number);
        let known = if on_the_way { known + self.silent } else { known };
        let last = heard.map_or(known, |heard| heard.max(known));
        let away = now.saturating_duration_since(last);
        let down = node.spec.down_after.unwrap_or(self.down);
        if away >= down {
            let why = if node.is_stopped() { STOPPED } else { NO_HEARTBEAT };
            return (Some((NodeState::Down, why.to_owned())), None);
        }
        let until = Some(last + if away >= self.silent { down } else { self.silent });
        let silent = match node.state {
            NodeState::Unknown | NodeState::Ready | NodeState::Silent => away >= self.silent,
            // Only a heartbeat makes a node ready again.
            NodeState::Down => false,
        };
        (silent.then(|| (NodeState::Silent, NO_HEARTBEAT.to_owned())), until)
    }
}
