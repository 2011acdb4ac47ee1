//! Liveness of nodes: a pure function of the state, of each node's last heartbeat, and of the time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;
use weft_model::{
    Command, Node, NodeId, State,
    object::NodeState,
    spec::{Availability, Role},
};

use super::stopped::{STOPPED, has_members, mark};

/// The message is stored, so it names no time; that follows from the node's `since`.
const NO_HEARTBEAT: &str = "no heartbeat";

/// Time that a new leader may need to take up the session of one node.
const PER_SESSION: Duration = Duration::from_millis(10);

/// Time for which managers that could run the tasks themselves assume that they are cut off.
const CUT_OFF: Duration = Duration::from_secs(300);
/// Time for the other workers once the first is back. Their attempts take up to 7 seconds each.
const RETURN: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub struct Liveness {
    silent: Duration,
    down: Duration,
    /// Time since which this leader has known each node. Timeouts start then, so that a new leader
    /// gives all nodes the full time.
    known: BTreeMap<NodeId, Instant>,
    /// Start of this leader's term, and the number of nodes that it has heard.
    began: Option<Instant>,
    arrived: usize,
    /// Time until which nodes were still arriving. Their queue is no failure of those that wait.
    busy_until: Option<Instant>,
    /// Workers that have all fallen silent together, and the time before which each is not down.
    spared: BTreeMap<NodeId, Instant>,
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
        let (known, began, arrived, busy_until, spared, unreachable, stopped) = Default::default();
        Self { silent, down, known, began, arrived, busy_until, spared, unreachable, stopped }
    }

    pub fn step(
        &mut self,
        state: &State,
        heard: &BTreeMap<NodeId, Instant>,
        now: Instant,
    ) -> Verdict {
        self.known.retain(|node, _| state.node(*node).is_some());
        let (began, silent) = (*self.began.get_or_insert(now), self.silent);
        // This manager may have led before.
        let is_of_term = |heard: &&Instant| **heard + silent > began;
        let arrived = heard.values().filter(is_of_term).count();
        let limit = began + PER_SESSION * self.known.len() as u32;
        if arrived > std::mem::replace(&mut self.arrived, arrived) && now < limit {
            self.busy_until = Some(now);
        }
        self.suspect_own_line(state, heard, began, now);
        let mut verdict = Verdict::default();
        for node in state.nodes() {
            let known = *self.known.entry(node.id).or_insert(now);
            let known = self.busy_until.map_or(known, |busy| busy.max(known));
            let heard = heard.get(&node.id).filter(is_of_term).copied();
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

    /// One line of the managers fails more often than all workers at once.
    fn suspect_own_line(
        &mut self,
        state: &State,
        heard: &BTreeMap<NodeId, Instant>,
        began: Instant,
        now: Instant,
    ) {
        let last = |id: &NodeId| heard.get(id).map_or(began, |at| began.max(*at));
        let workers = || state.nodes().filter(|it| it.spec.role == Role::Worker);
        let Some(latest) = workers().map(|it| last(&it.id)).max() else { return };
        if now < latest + self.silent {
            return self.spared.retain(|id, until| {
                *until = (now + RETURN).min(*until);
                now >= last(id) + self.silent
            });
        }
        let is_unexplained = |it: &Node| {
            it.state != NodeState::Down && !it.is_stopped() && it.spec.down_after.is_none()
        };
        let together = Vec::from_iter(
            workers().filter(|it| is_unexplained(it) && last(&it.id) + self.silent > latest),
        );
        if together.len() > 1 {
            let has_room =
                state.manager_nodes().any(|it| it.spec.availability == Availability::Active);
            let until = if has_room { latest } else { now } + CUT_OFF;
            self.spared.extend(together.iter().map(|it| (it.id, until)));
        }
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
        let spared = self.spared.get(&node.id).map(|until| until.saturating_duration_since(last));
        let down = node.spec.down_after.unwrap_or(self.down.max(spared.unwrap_or_default()));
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

#[cfg(test)]
mod tests {
    use weft_manager_controller::fixtures::{cluster, new_node};
    use weft_model::{Proposal, Time, spec::Role};

    use super::*;

    /// Returns the second at which a new leader of 2,000 workers first doubts a node, if one more
    /// arrives in each of the first `arrivals` seconds.
    fn first_doubt(arrivals: usize) -> Option<usize> {
        let cluster = Box::new(cluster(Default::default(), Time(1)));
        let secret = [1; 16];
        let mut commands =
            vec![Command::CreateCluster { cluster, node: new_node(1, Role::Manager) }];
        commands.extend((0..2_000_u16).map(|number| {
            let (mut node, [high, low]) = (new_node(2, Role::Worker), number.to_be_bytes());
            node.id = format!("{number:064x}").parse().unwrap();
            node.description.data_path = [198, 18, high, low].into();
            node.description.address.set_ip(node.description.data_path);
            Command::AddNode { node, secret }
        }));
        let mut state = State::default();
        state.apply(1, &Proposal { commands, ..Proposal::default() });
        let mut liveness = Liveness::new(Duration::from_secs(3), Duration::from_secs(8));
        let earlier_term = Instant::now();
        let mut heard = BTreeMap::from_iter(state.nodes().map(|node| (node.id, earlier_term)));
        (0..60).find(|second| {
            let now = earlier_term + Duration::from_secs(100 + *second as u64);
            heard.values_mut().take(arrivals.min(*second)).for_each(|at| *at = now);
            let commands = liveness.step(&state, &heard, now).commands;
            commands
                .iter()
                .any(|it| matches!(it, Command::SetNodeState { state: NodeState::Silent, .. }))
        })
    }

    #[test]
    fn new_leader_waits_while_nodes_arrive_but_not_forever() {
        assert_eq!([0, 10, 60].map(first_doubt), [6, 16, 26].map(Some));
    }
}
