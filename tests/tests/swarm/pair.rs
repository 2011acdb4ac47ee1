//! Weft and Swarm side by side.
//!
//! A scheduler may break a tie between nodes in any way. So outcomes are compared without the names
//! of the nodes, and after each command every node of Weft is paired anew with its like in Swarm.

use std::{array, fmt, thread};

use weft_tests::{Lab, Output};

use crate::{
    client::{Service, View},
    cluster::{Cluster, HOSTS},
    command::Command,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Node {
    pub availability: &'static str,
    pub labelled: bool,
}

/// Effect of a command on one cluster. The nodes are in the order of Weft's.
pub struct Outcome {
    pub code: i32,
    pub service: Option<Service>,
    pub running: [usize; HOSTS],
    /// Running tasks that also ran before the command.
    pub kept: [usize; HOSTS],
    /// Tasks of a job that have completed since the command.
    pub completed: usize,
    /// The fewest tasks that were seen running. It depends on timing, and is not compared.
    pub fewest: usize,
    error: String,
}

impl Outcome {
    pub fn update(&self) -> &str {
        self.service.as_ref().map_or("", |service| &service.update)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { code, running, kept, completed, fewest, error, .. } = self;
        write!(f, "exit {code}, running {running:?}, kept {kept:?}, fewest {fewest}, ")?;
        write!(f, "completed {completed}, update {:?}", self.update())?;
        if let Some(Service { settings, constrained, broken, was_broken, .. }) = &self.service {
            let marks =
                [(constrained, " constrained"), (broken, " broken"), (was_broken, " was broken")];
            let marks: String =
                marks.iter().filter(|(is, _)| **is).map(|(_, mark)| *mark).collect();
            write!(f, ", spec [{settings}]{marks}")?;
        }
        write!(f, " {error}")
    }
}

pub struct Step {
    pub command: Command,
    pub nodes: [Node; HOSTS],
    /// The service and its number of running tasks on each node before the command.
    pub service: Option<Service>,
    pub before: [usize; HOSTS],
    pub weft: Outcome,
    pub swarm: Outcome,
}

pub fn sum(counts: [usize; HOSTS]) -> usize {
    counts.iter().sum()
}

impl Step {
    pub fn agrees(&self) -> bool {
        self.agrees_but_for_the_update() && self.weft.service == self.swarm.service
    }

    /// Like [`Self::agrees`], without the state of the update and the previous spec.
    pub fn agrees_but_for_the_update(&self) -> bool {
        let (weft, swarm) = (&self.weft, &self.swarm);
        self.has_same_spec()
            && (weft.code, weft.completed) == (swarm.code, swarm.completed)
            && self.shape(weft.running) == self.shape(swarm.running)
            && self.shape(weft.kept) == self.shape(swarm.kept)
    }

    pub fn has_same_spec(&self) -> bool {
        let spec = |outcome: &Outcome| {
            outcome.service.clone().map(|service| Service {
                update: String::new(),
                was_broken: false,
                ..service
            })
        };
        spec(&self.weft) == spec(&self.swarm)
    }

    /// Reduces tasks per node to what the command determines.
    fn shape(&self, counts: [usize; HOSTS]) -> Vec<(bool, usize)> {
        let Some(service) = &self.swarm.service else { return vec![(true, sum(counts))] };
        let start_first =
            service.start_first || self.service.as_ref().is_some_and(|it| it.start_first);
        let replaced = sum(self.swarm.kept) < sum(self.before).min(sum(self.swarm.running));
        let failed = matches!(self.command, Command::BadUpdate { .. })
            || self.service.as_ref().is_some_and(|it| it.broken);
        // The order of the slots is free. It decides which one fails, and where an old task is in
        // the way of a new one.
        if failed || (start_first && replaced && !service.global) {
            return vec![(true, sum(counts))];
        }
        let shrinks = !service.global
            && sum(self.swarm.running) < sum(self.before)
            && matches!(self.command, Command::Scale(_) | Command::Rollback);
        let fits = |node: &Node| {
            shrinks || (node.availability == "active" && (node.labelled || !service.constrained))
        };
        let mut shape: Vec<_> = self.nodes.iter().map(fits).zip(counts).collect();
        shape.sort_unstable();
        shape
    }
}

/// One cluster, with what the test knows of each host.
struct Side<'a> {
    cluster: Cluster<'a>,
    view: View,
    nodes: [Node; HOSTS],
    /// The host of each node of the commands, counted from 0.
    hosts: [usize; HOSTS],
}

const FRESH: Node = Node { availability: "active", labelled: true };

impl<'a> Side<'a> {
    fn new(cluster: Cluster<'a>) -> Self {
        Self { cluster, view: View::default(), nodes: [FRESH; HOSTS], hosts: array::from_fn(|n| n) }
    }

    fn give(&mut self, command: Command) -> Option<Output> {
        let host = |node: usize| self.hosts[node - 1];
        match command {
            Command::Label(node, labelled) => self.nodes[host(node)].labelled = labelled,
            Command::Availability(node, to) => self.nodes[host(node)].availability = to,
            Command::Outage(node) => {
                self.cluster.outage(host(node) + 1);
                return None;
            }
            _ => {}
        }
        Some(self.cluster.manager.docker(&command.args(|node| host(node) + 1)))
    }

    fn must(&mut self, command: Command) {
        self.give(command).expect("it is a command of the client").ok();
    }

    fn counts(&self) -> [usize; HOSTS] {
        self.hosts.map(|host| self.view.running[host].len())
    }
}

/// Plays commands on both clusters.
pub struct Pair<'a> {
    sides: [Side<'a>; 2],
    story: String,
}

impl<'a> Pair<'a> {
    pub fn new([weft, swarm]: &'a [Lab; 2]) -> Self {
        let sides = [Cluster::weft(weft), Cluster::swarm(swarm)].map(Side::new);
        Self { sides, story: String::new() }
    }

    /// Removes the service, makes all nodes active, and gives them the label.
    pub fn reset(&mut self) {
        self.story.clear();
        for side in &mut self.sides {
            if std::mem::take(&mut side.view).service.is_some() {
                side.must(Command::Remove);
            }
            side.hosts = array::from_fn(|n| n);
            for node in 1..=HOSTS {
                side.must(Command::Availability(node, FRESH.availability));
                side.must(Command::Label(node, FRESH.labelled));
            }
        }
    }

    pub fn service(&self) -> Option<&Service> {
        self.sides[0].view.service.as_ref()
    }

    /// Returns the commands since the last reset, with their outcomes.
    pub fn story(&self) -> &str {
        &self.story
    }

    pub fn play(&mut self, command: Command) -> Step {
        let (service, before) = (self.service().cloned(), self.sides[0].counts());
        let outputs = self.sides.each_mut().map(|side| side.give(command));
        let clients = self.sides.each_ref().map(|side| &side.cluster.manager);
        let settled = thread::scope(|scope| {
            let waiting = clients.map(|client| scope.spawn(|| client.settle()));
            waiting.map(|thread| thread.join().expect("the cluster settles"))
        });
        let [weft, swarm] = [0, 1].map(|n| {
            let (side, output) = (&mut self.sides[n], outputs[n].clone());
            let (view, fewest) = settled[n].clone();
            let old = std::mem::replace(&mut side.view, view);
            let kept =
                |host: usize| side.view.running[host].intersection(&old.running[host]).count();
            let failed = output.filter(|output| output.code != 0);
            Outcome {
                code: failed.as_ref().map_or(0, |output| output.code),
                service: side.view.service.clone(),
                running: side.counts(),
                kept: side.hosts.map(kept),
                completed: side.view.completed.difference(&old.completed).count(),
                fewest,
                error: failed
                    .map(|output| output.stderr.trim().replace('\n', " "))
                    .unwrap_or_default(),
            }
        });
        let text = format!("  {command:?}\n    Weft:  {weft}\n    Swarm: {swarm}\n");
        print!("{text}");
        self.story += &text;
        Step { command, nodes: self.sides[0].nodes, service, before, weft, swarm }
    }

    /// Pairs each node of Weft with one of Swarm that has the same settings and as many tasks.
    /// Returns false if there is no such pairing.
    pub fn align(&mut self) -> bool {
        let [weft, swarm] = &mut self.sides;
        let constrained = weft.view.service.as_ref().is_some_and(|service| service.constrained);
        let key = |side: &Side<'_>, host: usize| {
            let Node { availability, labelled } = side.nodes[host];
            (availability, labelled && constrained, side.view.running[host].len())
        };
        // A node keeps its partner where possible, because finished jobs have left traces there.
        let mut free = swarm.hosts.to_vec();
        for node in 0..HOSTS {
            let like = free.iter().position(|host| key(swarm, *host) == key(weft, node));
            let Some(like) = like else { return false };
            swarm.hosts[node] = free.remove(like);
        }
        // Without a constraint, the labels have no effect and may follow the pairing.
        for (node, Node { labelled, .. }) in weft.nodes.into_iter().enumerate() {
            if swarm.nodes[swarm.hosts[node]].labelled != labelled {
                swarm.must(Command::Label(node + 1, labelled));
            }
        }
        true
    }
}
