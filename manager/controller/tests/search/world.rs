//! A cluster with its machines, and the way from one action to the next.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    time::Duration,
};

use weft_manager_controller::{
    fixtures::{cluster, node_id},
    guards::{self, Consent},
    ids::IdSource,
    step,
    volumes::Obstacle,
};
use weft_model::{Command, NodeId, Proposal, State, Time, command::NewNode, object::ClusterSpec};

use crate::{
    actions::{Action, Extras, Kind, Label},
    disks::{Directory, Disks},
};

pub const NODES: usize = 3;
/// The node that no fault hits.
pub const MANAGER: usize = 2;
/// A task whose node refuses its volume fails again and again.
const ROUNDS_MAX: usize = 40;
/// Timers that are further away, such as the end of a move's history, never fire.
const HORIZON: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Up,
    Cut,
    Off,
}

#[derive(Clone, Copy, Debug)]
pub struct Machine {
    /// Changes when it joins again.
    pub id: NodeId,
    pub condition: Condition,
}

#[derive(Clone)]
pub struct Counter(u64);

impl IdSource for Counter {
    fn bytes(&mut self) -> [u8; 32] {
        self.0 += 1;
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&(self.0 << 16).to_be_bytes());
        bytes
    }
}

#[derive(Clone)]
pub struct World {
    pub kind: Kind,
    pub state: State,
    pub ids: Counter,
    pub machines: [Machine; NODES],
    pub labels: [Option<Label>; NODES],
    pub disks: Disks,
    /// The copies of moves that are not in place yet.
    pub arriving: BTreeMap<(usize, String), Directory>,
    pub is_hurried: bool,
    pub trace: Vec<Action>,
    now: Time,
}

impl World {
    pub fn new(kind: Kind) -> Self {
        let mut world = Self {
            kind,
            state: State::default(),
            ids: Counter(0),
            machines: [Machine { id: node_id(0), condition: Condition::Up }; NODES],
            labels: [Some(Label::A), Some(Label::B), None],
            disks: Disks::new(kind),
            arriving: BTreeMap::new(),
            is_hurried: false,
            trace: Vec::new(),
            now: Time(1_000_000),
        };
        [MANAGER, 0, 1].into_iter().for_each(|node| world.join(node, node as u8 + 1));
        world
    }

    pub fn add_node(&mut self, node: NewNode) {
        self.apply(match self.state.cluster() {
            Some(_) => Command::AddNode { node, secret: [1; 16] },
            None => Command::CreateCluster {
                cluster: Box::new(cluster(ClusterSpec::default(), self.now)),
                node,
            },
        });
    }

    pub fn fault(&self) -> Option<&String> {
        self.disks.fault.as_ref()
    }

    pub fn after(&self, action: Action) -> Result<Self, Obstacle> {
        let mut next = self.clone();
        next.perform(action, Extras::default())?;
        next.trace.push(action);
        for _ in 0..if next.is_hurried { 1 } else { ROUNDS_MAX } {
            if !next.round() {
                break;
            }
        }
        Ok(next)
    }

    /// Runs the controllers and the nodes once. Returns whether more may follow.
    fn round(&mut self) -> bool {
        let before = self.state.revision();
        self.now = self.now + Duration::from_millis(10);
        let decided = step(&self.state, self.now, &mut self.ids);
        if !decided.commands.is_empty() {
            self.apply_all(decided.commands);
        }
        (0..NODES).for_each(|node| self.run_node(node));
        self.disks.write();
        if self.state.revision() > before {
            return true;
        }
        let timer = decided.wake_at.filter(|at| at.since(self.now) < HORIZON);
        timer.inspect(|at| self.now = self.now.max(*at)).is_some()
    }

    pub fn apply(&mut self, command: Command) {
        self.apply_all(vec![command]);
    }

    fn apply_all(&mut self, commands: Vec<Command>) {
        let proposal = Proposal { request: None, now: self.now, commands, note: None };
        let result = self.state.apply(self.state.revision() + 1, &proposal).into_result();
        result.unwrap_or_else(|error| panic!("{error} after {:?}", self.trace));
    }

    /// Applies a user's commands if they pass the guards.
    pub fn admit(&mut self, commands: Vec<Command>, consent: &Consent) -> Result<(), Obstacle> {
        let before = self.state.clone();
        self.apply_all(commands);
        guards::check(&before, &self.state, consent).map_err(|refusal| Obstacle {
            reason: refusal.rejected.to_string(),
            hint: refusal.rejected.hint().unwrap_or_default(),
        })
    }

    /// Returns a number for all that decides the future, without IDs and times.
    pub fn fingerprint(&self) -> u64 {
        let state = &self.state;
        let machine = |id: NodeId| self.machines.iter().position(|it| it.id == id);
        let mut facts = BTreeSet::new();
        for service in state.services() {
            let spec = &service.spec;
            let earlier = service.previous.as_ref().map(|it| it.mode);
            let settings = (spec.mode, earlier, &spec.placement, &spec.rivals, spec.update.order);
            facts.insert(format!(
                "{} {settings:?} {}",
                spec.name,
                service.update_in_progress().is_some()
            ));
        }
        for task in state.tasks() {
            let is_current =
                state.service(task.service).map(|it| it.spec_version == task.spec_version);
            let stage = (task.desired, task.status.state, task.held, is_current);
            facts.insert(format!("{} {:?} {stage:?}", task.name(), task.node.map(machine)));
        }
        for volume in state.bindings() {
            let (home, stage) = (machine(volume.node), volume.mark.stage);
            facts.insert(format!("{} {home:?} {stage:?} {:?}", volume.name, volume.claims));
        }
        for found in state.moves().filter(|it| !it.stage.is_final()) {
            facts.insert(format!("{:?} {:?}", machine(found.spec.target), found.stage));
        }
        for (at, Machine { id, condition }) in self.machines.iter().enumerate() {
            let availability = state.node(*id).map(|node| node.spec.availability);
            let is_forgotten = state.is_forgotten(self.kind.source(), *id);
            facts.insert(format!("{at} {condition:?} {availability:?} {is_forgotten}"));
        }
        facts.insert(format!("{:?} {} {}", self.labels, self.is_hurried, self.disks.outline()));
        let mut hasher = DefaultHasher::new();
        facts.hash(&mut hasher);
        hasher.finish()
    }
}
