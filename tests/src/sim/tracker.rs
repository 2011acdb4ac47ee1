//! The assignments that may be in effect on a machine: from the last revision that was reported as
//! applied to the newest received one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use weft_model::{
    Assignments, AttachmentId, Desired, NetworkId, NodeId, TaskState,
    assignments::{Item, Key},
    command::TaskReport,
    schema::{self, Level},
};
use weft_proto::convert::session::AssignmentsUpdate;

use super::trace::Trace;

/// Member of an encrypted network, and its node.
type Member = (NetworkId, AttachmentId, NodeId);

/// Assignments that may be in effect on a machine, reduced to encrypted networks. Clones share
/// them.
#[derive(Clone)]
pub(super) struct AssignmentTracker(Arc<Mutex<Inner>>);

struct Inner {
    /// Level of the release that the machine announces.
    level: Level,
    name: String,
    trace: Trace,
    /// Facts by revision. The first revision was applied if `applied` is set; the later ones may
    /// be.
    in_effect: BTreeMap<u64, Facts>,
    applied: bool,
    /// Facts that all these revisions have in common.
    common: Facts,
    changes: u64,
}

/// Facts about encrypted networks in one set of assignments.
#[derive(Clone, Default)]
pub(super) struct Facts {
    pub(super) node: Option<NodeId>,
    /// Key generations of the node itself.
    generations: Vec<u64>,
    /// Nodes whose keys are known.
    peers: BTreeSet<NodeId>,
    members: BTreeSet<Member>,
}

impl Facts {
    fn new(assignments: &Assignments) -> Self {
        let mut facts = Self::default();
        let encrypted = |id: &NetworkId| {
            matches!(assignments.items.get(&Key::Network(*id)),
                Some(Item::Network(network)) if network.encrypted)
        };
        for (key, item) in assignments.items.iter() {
            match (key, item) {
                (Key::Node, Item::Node(own)) => {
                    facts.node = Some(own.id);
                    let tunnel = own.tunnel.as_ref();
                    facts.generations =
                        tunnel.map(|tunnel| tunnel.generations.clone()).unwrap_or_default();
                }
                (Key::Peer(peer), _) => {
                    facts.peers.insert(*peer);
                }
                (Key::Endpoint(id), Item::Endpoint(member)) if encrypted(&member.network) => {
                    facts.members.insert((member.network, *id, member.node));
                }
                (
                    Key::Cluster
                    | Key::Node
                    | Key::Network(_)
                    | Key::Service(_)
                    | Key::Endpoint(_)
                    | Key::Unplaced(_)
                    | Key::Task(_)
                    | Key::Routes(_)
                    | Key::Host(_)
                    | Key::Secret(_)
                    | Key::TaskSecret(..)
                    | Key::External(_)
                    | Key::Move(_)
                    | Key::Fault(_),
                    _,
                ) => {}
            }
        }
        facts
    }

    fn common_with(&self, other: &Self) -> Self {
        Self {
            node: self.node.filter(|node| other.node == Some(*node)),
            generations: other.generations.clone(),
            peers: self.peers.intersection(&other.peers).copied().collect(),
            members: self.members.intersection(&other.members).copied().collect(),
        }
    }
}

impl AssignmentTracker {
    pub(super) fn new(name: String, trace: Trace) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            level: 0,
            name,
            trace,
            in_effect: BTreeMap::new(),
            applied: false,
            common: Facts::default(),
            changes: 0,
        })))
    }

    /// Records assignments from a session. `known` has the earlier ones of the same session.
    pub(super) fn receive(&self, known: &mut Assignments, update: &AssignmentsUpdate) {
        if update.complete {
            *known = Assignments::default();
        }
        let changes = update.clone().into_changes();
        known.take(changes.clone(), update.results_in);
        let mut inner = self.lock();
        if inner.level < schema::LEVEL
            && let Some(part) = schema::new_part(&changes)
        {
            let release = schema::release(inner.level);
            inner.trace.violated(&inner.name, format!("release {release} cannot read {part:?}"));
        }
        inner.receive(known);
    }

    /// Checks that a daemon that restarts with the `known` assignments would start no released task.
    pub(super) fn report(&self, known: &Assignments, reports: &[TaskReport]) {
        for report in reports.iter().filter(|it| it.released && it.exit_code.is_none()) {
            if let Some(Item::Task(task)) = known.items.get(&Key::Task(report.task))
                && task.desired == Desired::Running
                && task.status.state <= TaskState::Preparing
            {
                let inner = self.lock();
                inner
                    .trace
                    .violated(&inner.name, format!("task {} is released, but may start", task.id));
            }
        }
    }

    pub(super) fn set_level(&self, level: Level) {
        self.lock().level = level;
    }

    /// Records that the machine has applied the assignments of this revision.
    pub(super) fn applied(&self, revision: u64) {
        let mut inner = self.lock();
        let before = inner.in_effect.range(..=revision).next_back().map(|(revision, _)| *revision);
        if let Some(before) = before {
            inner.in_effect = inner.in_effect.split_off(&before);
            inner.applied = true;
            inner.update_common();
        }
    }

    /// Forgets everything, for a replaced machine.
    pub(super) fn erase(&self) {
        let mut inner = self.lock();
        inner.in_effect.clear();
        inner.applied = false;
        inner.update_common();
    }

    pub(super) fn changes(&self) -> u64 {
        self.lock().changes
    }

    /// Returns the facts that hold in all assignments that may be in effect.
    pub(super) fn common(&self) -> Facts {
        self.lock().common.clone()
    }

    /// A poisoned lock is safe to use: no change can panic halfway.
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn receive(&mut self, assignments: &Assignments) {
        let facts = Facts::new(assignments);
        if let Some((_, before)) = self.in_effect.last_key_value()
            && let ([to, _], [only]) = (&before.generations[..], &facts.generations[..])
            && to == only
        {
            self.trace.note(&self.name, format!("a key is rotated: generation {only}"));
        }
        // A new leader may send an older state than the previous one did.
        self.in_effect.insert(assignments.revision, facts);
        self.update_common();
    }

    fn update_common(&mut self) {
        self.changes += 1;
        let all = self.in_effect.values().cloned();
        let common = all.reduce(|one, other| one.common_with(&other)).unwrap_or_default();
        self.common = if self.applied { common } else { Facts::default() };
    }
}

/// Returns whether two nodes know each other and have members of the same encrypted network.
pub(super) fn share_network(one: &Facts, other: &Facts) -> bool {
    let (Some(a), Some(b)) = (one.node, other.node) else { return false };
    let knows = one.peers.contains(&b) && other.peers.contains(&a);
    let common: Vec<_> = one.members.intersection(&other.members).collect();
    let on = |node| common.iter().filter(move |member| member.2 == node).map(|member| member.0);
    let networks: BTreeSet<NetworkId> = on(a).collect();
    knows && on(b).any(|network| networks.contains(&network))
}
