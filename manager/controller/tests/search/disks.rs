//! The truth about the data, which Weft does not see, and the first two invariants.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::{TaskId, object::Stamp};

use crate::actions::Kind;

/// One body of data. Its copies descend from one empty directory.
type Lineage = usize;

#[derive(Clone, Copy, Debug)]
pub struct Directory {
    lineage: Lineage,
    writes: u32,
    pub stamp: Stamp,
}

#[derive(Clone, Debug)]
pub struct Container {
    pub node: usize,
    /// For a one-off command, the service that it belongs to.
    pub service: String,
    pub slot: u32,
    pub is_one_off: bool,
    pub source: String,
}

#[derive(Clone, Debug)]
pub struct Disks {
    kind: Kind,
    /// By node, and by name or path.
    pub directories: BTreeMap<(usize, String), Directory>,
    pub containers: BTreeMap<TaskId, Container>,
    /// The number of writes in the latest copy of each lineage that the user has not given up.
    latest: BTreeMap<Lineage, u32>,
    lineages: usize,
    /// The data on which each service and slot has run, by its name or path.
    used: BTreeMap<(String, u32, String), Lineage>,
    /// Whether constraints may have asked for several volumes of one name.
    pub was_pinned: bool,
    /// Whether one file has had both services.
    pub are_together: bool,
    with_replicas: BTreeSet<String>,
    pub fault: Option<String>,
}

impl Disks {
    pub fn new(kind: Kind) -> Self {
        Self {
            kind,
            directories: BTreeMap::new(),
            containers: BTreeMap::new(),
            latest: BTreeMap::new(),
            lineages: 0,
            used: BTreeMap::new(),
            was_pinned: false,
            are_together: false,
            with_replicas: BTreeSet::new(),
            fault: None,
        }
    }

    pub fn has(&self, node: usize, source: &str) -> bool {
        self.directories.contains_key(&(node, source.to_owned()))
    }

    pub fn consent_to_replicas(&mut self, service: &str, has_replicas: bool) {
        // A local volume of one name has two readings for replicas, so their number is no consent.
        if has_replicas && [Kind::Directory, Kind::NetworkShare].contains(&self.kind) {
            self.with_replicas.insert(service.to_owned());
        }
    }

    pub fn stop_all(&mut self, node: usize) {
        self.containers.retain(|_, container| container.node != node);
    }

    /// Starts a container. `is_cut` tells the nodes that the managers do not hear.
    pub fn start(
        &mut self,
        task: TaskId,
        new: Container,
        stamp: Stamp,
        is_cut: &dyn Fn(usize) -> bool,
    ) {
        let is_beside = |other: &&Container| {
            let meets = match self.kind {
                // The overlap in a partition is a stated limit of shared storage.
                Kind::NetworkShare => !is_cut(other.node),
                _ => other.node == new.node,
            };
            meets && other.source == new.source && !self.may_share(&new, other)
        };
        if let Some(other) = self.containers.values().find(is_beside) {
            let whose = match (other.service == new.service, other.slot == new.slot) {
                _ if new.is_one_off || other.is_one_off => "a one-off command",
                (true, true) => "its predecessor",
                (true, false) => "another replica",
                (false, _) => "another service",
            };
            self.fault = Some(format!("a task writes beside {whose}, without consent"));
        }
        if ![Kind::Cache, Kind::NetworkShare].contains(&self.kind) {
            self.open(&new, stamp);
        }
        self.containers.insert(task, new);
    }

    fn may_share(&self, one: &Container, other: &Container) -> bool {
        match self.kind {
            Kind::SharedVolume | Kind::Cache => true,
            _ if one.service != other.service => self.are_together,
            // Commands are started by hand; the guard keeps them from the service's running task.
            _ if one.is_one_off => other.is_one_off || self.with_replicas.contains(&one.service),
            _ if other.is_one_off => true,
            _ => self.with_replicas.contains(&one.service),
        }
    }

    fn open(&mut self, container: &Container, stamp: Stamp) {
        let Container { node, service, slot, source, .. } = container;
        let place = (*node, source.clone());
        let is_wanted = |lineage: &Lineage| self.latest.contains_key(lineage);
        let key =
            (service.clone(), if self.kind == Kind::Directory { *slot } else { 0 }, source.clone());
        let own = self.used.get(&key).copied().filter(is_wanted);
        // One name is one volume.
        let mut of_name =
            self.used.iter().filter(|((.., name), _)| name == source).map(|(_, it)| *it);
        let is_one = self.kind != Kind::Directory && !self.was_pinned;
        let expected = own.or_else(|| of_name.find(is_wanted).filter(|_| is_one));
        let found = self.directories.get(&place).copied();
        let fault = match (expected, found) {
            (None, _) => None,
            (Some(_), None) => Some("an empty directory"),
            (Some(lineage), Some(found)) if found.lineage != lineage => Some("other data"),
            (Some(lineage), Some(found)) => {
                (found.writes < self.latest[&lineage]).then_some("an old copy")
            }
        };
        if let Some(what) = fault {
            self.fault = Some(format!("a task starts on {what}"));
        }
        let directory = match found {
            Some(found) if is_wanted(&found.lineage) => Directory { stamp, ..found },
            // Data that was given up begins anew.
            _ => {
                self.lineages += 1;
                Directory { lineage: self.lineages, writes: 0, stamp }
            }
        };
        self.directories.insert(place, directory);
        if !container.is_one_off {
            self.latest.entry(directory.lineage).or_default();
            self.used.insert(key, directory.lineage);
        }
    }

    /// Lets each container write once.
    pub fn write(&mut self) {
        for Container { node, source, .. } in self.containers.values() {
            let Some(directory) = self.directories.get_mut(&(*node, source.clone())) else {
                continue;
            };
            if let Some(latest) = self.latest.get_mut(&directory.lineage) {
                *latest += 1;
                directory.writes = *latest;
            }
        }
    }

    /// Notes that the user has given up the copies on some nodes, for the one on `target` or for none.
    pub fn give_up(&mut self, source: &str, nodes: &[usize], target: Option<usize>) {
        let on = |node: &usize| self.directories.get(&(*node, source.to_owned())).copied();
        let is_latest = |it: &Directory| self.latest.get(&it.lineage) == Some(&it.writes);
        let lost =
            Vec::from_iter(nodes.iter().filter_map(on).filter(is_latest).map(|it| it.lineage));
        let chosen = target.and_then(|node| on(&node));
        self.latest.retain(|lineage, _| !lost.contains(lineage));
        if let Some(chosen) = chosen {
            self.latest.insert(chosen.lineage, chosen.writes);
            for lineage in self.used.values_mut().filter(|lineage| lost.contains(lineage)) {
                *lineage = chosen.lineage;
            }
        }
        // Their last writes count for nothing.
        for node in nodes {
            if let Some(directory) = self.directories.get_mut(&(*node, source.to_owned())) {
                directory.lineage = 0;
            }
        }
    }

    pub fn delete(&mut self, node: usize, source: &str) {
        let deleted = self.directories.remove(&(node, source.to_owned())).unwrap();
        if self.latest.get(&deleted.lineage) == Some(&deleted.writes) {
            self.fault = Some("data is deleted that the user has not given up".to_owned());
        }
    }

    /// Describes the disks without the numbers of writes.
    pub fn outline(&self) -> String {
        let wanted = Vec::from_iter(self.latest.keys());
        let rank = |lineage| wanted.iter().position(|it| **it == lineage);
        let directories = self.directories.iter().map(|(place, it)| {
            let is_latest = self.latest.get(&it.lineage) == Some(&it.writes);
            (place, rank(it.lineage), is_latest, it.stamp.given_up, it.stamp.generation > 0)
        });
        let used = self.used.iter().map(|(key, lineage)| (key, rank(*lineage)));
        let containers = BTreeSet::from_iter(self.containers.values().map(|it| format!("{it:?}")));
        let consent = (self.was_pinned, self.are_together, &self.with_replicas);
        format!("{:?}", (Vec::from_iter(directories), Vec::from_iter(used), containers, consent))
    }
}
