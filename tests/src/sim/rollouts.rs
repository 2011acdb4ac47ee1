//! Simulation of the controllers alone, with a model of the hosts.
//!
//! Without Raft and a network, it sees every single decision, knows what each container really does
//! at that moment, and plays minutes of releases, drains and reboots in a fraction of a second.
//! `rules` has the invariants, `operator` the commands, `hosts` the containers and faults, and
//! `disks` the volume and its moves.

mod disks;
mod hosts;
mod operator;
mod rules;

use std::{collections::BTreeMap, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use weft_manager_controller::{self as controller, ids::SeededIds};
use weft_model::{Command, NodeId, Proposal, State, Time};

use disks::Disks;
use hosts::Hosts;
use rules::Rules;

/// Simulated time of one step.
const TICK: Duration = Duration::from_millis(250);
/// Number of steps with commands and faults.
const STORMY_TICKS: u32 = 480;
/// Maximum number of steps until the services have their last releases.
const CALM_TICKS: u32 = 1_200;
const NODES: u8 = 4;

#[derive(Debug, Default)]
pub struct Report {
    /// Events, one line each.
    pub trace: Vec<String>,
    pub violations: Vec<String>,
    /// How often each kind of event or check has occurred.
    pub counts: BTreeMap<&'static str, u32>,
}

struct World {
    state: State,
    now: Time,
    random: StdRng,
    ids: SeededIds,
    hosts: Hosts,
    disks: Disks,
    rules: Rules,
    report: Report,
    /// Revision at which the controllers had nothing to do, and their next wake-up.
    idle: Option<(u64, Option<Time>)>,
    /// Time until which there is no leader.
    election: Time,
}

pub fn run(seed: u64) -> Report {
    let mut random = StdRng::seed_from_u64(seed);
    let mut world = World {
        state: State::default(),
        now: Time(1_000_000),
        ids: SeededIds::new(random.random()),
        random,
        hosts: Hosts::default(),
        disks: Disks::default(),
        rules: Rules::default(),
        report: Report::default(),
        idle: None,
        election: Time(0),
    };
    world.found_cluster();
    for _ in 0..STORMY_TICKS {
        world.operate();
        world.inject_fault();
        world.tick();
    }
    world.end_faults();
    world.restore();
    let mut missing = Vec::new();
    for _ in 0..CALM_TICKS {
        world.tick();
        missing = world.not_converged();
        if missing.is_empty() {
            break;
        }
    }
    missing.into_iter().for_each(|what| world.violated(what));
    world.report
}

fn node_id(number: u8) -> NodeId {
    NodeId::from_bytes([number; 32])
}

impl World {
    fn tick(&mut self) {
        self.now = self.now + TICK;
        self.run_containers();
        self.check_volumes();
        if self.now >= self.election {
            self.send_reports();
            self.run_moves();
            self.run_controllers();
        }
    }

    fn run_controllers(&mut self) {
        let is_idle = self.idle.is_some_and(|(revision, wake_at)| {
            revision == self.state.revision() && wake_at.is_none_or(|at| at > self.now)
        });
        if is_idle {
            return;
        }
        let step = controller::step(&self.state, self.now, &mut self.ids);
        self.idle = step.commands.is_empty().then_some((self.state.revision(), step.wake_at));
        if self.idle.is_some() {
            self.check_restarts();
            self.check_return();
        }
        // A leader that fails may have written only some of its decisions.
        let mut commands = step.commands;
        if !commands.is_empty() && self.hosts.has_faults() && self.random.random_ratio(1, 40) {
            commands.truncate(self.random.random_range(0..commands.len()));
            self.election = self.now + Duration::from_secs(2);
            self.event("leader change", String::new());
        }
        for command in commands {
            self.check_decision(&command);
            self.apply(command);
        }
    }

    /// Applies a command as a leader does.
    fn apply(&mut self, command: Command) {
        let proposal =
            Proposal { request: None, now: self.now, commands: vec![command], note: None };
        if let Err(error) = self.state.apply(self.state.revision() + 1, &proposal).into_result() {
            self.violated(format!("{:?} is rejected: {error}", proposal.commands));
        }
    }

    fn count(&mut self, kind: &'static str) {
        *self.report.counts.entry(kind).or_default() += 1;
    }

    fn event(&mut self, kind: &'static str, what: String) {
        self.count(kind);
        self.report.trace.push(format!("{:>7} {kind} {what}", self.now.0));
    }

    fn violated(&mut self, what: String) {
        self.event("violation", what.clone());
        self.report.violations.push(what);
    }
}
