//! Model of the hosts: their containers, their faults, and what they report.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use rand::RngExt as _;
use weft_model::{
    Command, Desired, NodeId, Task, TaskId, TaskState, Time, command::TaskReport, object::NodeState,
};

use super::{NODES, World, node_id, operator::Release};

const SILENT: Duration = Duration::from_secs(3);
const DOWN: Duration = Duration::from_secs(8);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Pulling,
    Created,
    Booting,
    Serving,
    Stopping,
    Ended(End),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Exited(i32),
    /// Stopped for its health check; it obeys the signal and exits with 0.
    Unhealthy,
    NoImage,
    Rebooted,
    Stopped,
}

#[derive(Clone, Debug)]
pub(super) struct Container {
    /// The task as the host has last heard of it.
    pub task: Arc<Task>,
    pub phase: Phase,
    /// End of the phase, if it ends by itself.
    until: Time,
    /// Whether it ended while its host could not report that.
    pub ended_unseen: bool,
}

impl Container {
    pub(super) fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Booting | Phase::Serving | Phase::Stopping)
    }
}

#[derive(Clone, Copy, Debug)]
struct Outage {
    since: Time,
    until: Time,
    /// Time of the first report after the host has connected again.
    reports_from: Time,
}

#[derive(Default)]
pub(super) struct Hosts {
    pub containers: BTreeMap<TaskId, Container>,
    outages: BTreeMap<NodeId, Outage>,
    is_calm: bool,
}

impl Hosts {
    pub(super) fn has_faults(&self) -> bool {
        !self.is_calm
    }

    pub(super) fn is_out(&self, node: NodeId) -> bool {
        self.outages.contains_key(&node)
    }
}

impl World {
    pub(super) fn inject_fault(&mut self) {
        let node = node_id(self.random.random_range(1..=NODES));
        match self.random.random_range(0..150) {
            0 | 1 if !self.hosts.is_out(node) => self.begin_outage(node),
            2 => {
                let containers = self.hosts.containers.values_mut();
                let mut serving = containers.filter(|it| it.phase == Phase::Serving);
                if let Some(container) = serving.nth(self.random.random_range(0..10)) {
                    container.phase = Phase::Ended(End::Exited(1));
                    let name = container.task.name();
                    self.event("crash", name);
                }
            }
            _ => {}
        }
    }

    fn begin_outage(&mut self, node: NodeId) {
        let until = self.now + self.span(1_000, 20_000);
        let reports_from = until + self.span(0, 1_500);
        self.hosts.outages.insert(node, Outage { since: self.now, until, reports_from });
        let reboots = self.random.random();
        for container in self.hosts.containers.values_mut() {
            let has_ended = matches!(container.phase, Phase::Ended(_));
            if reboots && container.task.node == Some(node) && !has_ended {
                container.phase = Phase::Ended(End::Rebooted);
            }
        }
        self.event(if reboots { "reboot" } else { "cut cable" }, node.short());
    }

    pub(super) fn end_faults(&mut self) {
        self.hosts.is_calm = true;
    }

    fn span(&mut self, least: u64, most: u64) -> Duration {
        Duration::from_millis(self.random.random_range(least..most))
    }

    /// Lets the hosts hear their assignments, and moves each container on.
    pub(super) fn run_containers(&mut self) {
        let hears = |task: &&Arc<Task>| task.node.is_some_and(|node| !self.hosts.is_out(node));
        let heard = self.state.tasks().filter(|task| !task.released).filter(hears);
        for task in heard.cloned().collect::<Vec<_>>() {
            let until = self.now + self.span(0, 1_500);
            let (phase, ended_unseen) = (Phase::Pulling, false);
            let new = || Container { task: Arc::clone(&task), phase, until, ended_unseen };
            self.hosts.containers.entry(task.id).or_insert_with(new).task = Arc::clone(&task);
        }
        for id in self.hosts.containers.keys().copied().collect::<Vec<_>>() {
            let until = self.now + self.span(250, 2_000);
            let Some(container) = self.hosts.containers.get_mut(&id) else { continue };
            if let Some(next) = next_phase(container, self.now) {
                (container.phase, container.until) = (next, until);
            }
            let node = container.task.node.and_then(|node| self.state.node(node));
            container.ended_unseen |=
                !container.is_running() && node.is_some_and(|it| it.state == NodeState::Down);
        }
    }

    pub(super) fn send_reports(&mut self) {
        for (node, outage) in self.hosts.outages.clone() {
            let state = match self.now.since(outage.since) {
                _ if self.now >= outage.until => NodeState::Ready,
                away if away >= DOWN => NodeState::Down,
                away if away >= SILENT => NodeState::Silent,
                _ => NodeState::Ready,
            };
            if self.state.node(node).is_some_and(|it| it.state != state) {
                self.apply(Command::SetNodeState { id: node, state, message: String::new() });
                self.event("node", format!("{} is {}", node.short(), state.word()));
            }
            if self.now >= outage.reports_from {
                self.hosts.outages.remove(&node);
            }
        }
        for (id, container) in self.hosts.containers.clone() {
            let Some(node) = container.task.node.filter(|it| !self.hosts.is_out(*it)) else {
                continue;
            };
            let report = report_of(&container);
            let is_new =
                |task: &Arc<Task>| report.state > task.status.state || report.is_progress(task);
            if self.state.task(id).is_some_and(is_new) {
                self.event(
                    "report",
                    format!("{} {:?}", describe(&container.task), container.phase),
                );
                self.apply(Command::Report { node, reports: vec![report] });
            }
            if matches!(container.phase, Phase::Ended(_)) {
                self.hosts.containers.remove(&id);
            }
        }
    }
}

pub(super) fn describe(task: &Task) -> String {
    let node = task.node.map(|node| node.short()).unwrap_or_default();
    format!("{} {} {:?} on {node:.2}", task.name(), task.id.short(), task.container.args)
}

fn next_phase(container: &Container, now: Time) -> Option<Phase> {
    let (task, is_over) = (&container.task, now >= container.until);
    let release = Release::of(&task.container);
    Some(match (container.phase, task.desired == Desired::Running) {
        (Phase::Ended(_), _) => return None,
        (Phase::Pulling | Phase::Created, false) => Phase::Ended(End::Stopped),
        (Phase::Booting | Phase::Serving, false) => Phase::Stopping,
        (Phase::Created, true) if !task.held => Phase::Booting,
        (Phase::Created, true) => return None,
        _ if !is_over => return None,
        (Phase::Stopping, _) => Phase::Ended(End::Stopped),
        (Phase::Pulling, _) if release == Release::NoImage => Phase::Ended(End::NoImage),
        (Phase::Pulling, _) => Phase::Created,
        (Phase::Booting, _) => match release {
            Release::Unhealthy => Phase::Ended(End::Unhealthy),
            Release::Picky if task.node == Some(node_id(NODES)) => Phase::Ended(End::Exited(1)),
            _ => Phase::Serving,
        },
        (Phase::Serving, _) => match release {
            Release::Crashing => Phase::Ended(End::Exited(1)),
            Release::Quitting => Phase::Ended(End::Exited(0)),
            _ => return None,
        },
    })
}

fn report_of(container: &Container) -> TaskReport {
    let (state, error, exit_code) = match container.phase {
        Phase::Pulling | Phase::Created => (TaskState::Preparing, "", None),
        Phase::Booting | Phase::Stopping => (TaskState::Starting, "", None),
        Phase::Serving => (TaskState::Running, "", None),
        Phase::Ended(End::Exited(0)) => (TaskState::Complete, "", Some(0)),
        Phase::Ended(End::Exited(code)) => (TaskState::Failed, "non-zero exit", Some(code)),
        Phase::Ended(End::Unhealthy) => (TaskState::Failed, "unhealthy", Some(0)),
        Phase::Ended(End::NoImage) => (TaskState::Failed, "no such image", None),
        Phase::Ended(End::Rebooted) => (TaskState::Shutdown, "restart of its node", None),
        Phase::Ended(End::Stopped) => (TaskState::Shutdown, "", Some(0)),
    };
    TaskReport {
        task: container.task.id,
        state,
        message: String::new(),
        error: error.to_owned(),
        exit_code,
        pid: 0,
        released: state.is_final(),
        unhealthy: container.phase == Phase::Ended(End::Unhealthy),
        prepared: container.phase == Phase::Created && container.task.held,
        unready: false,
        primary: false,
    }
}
