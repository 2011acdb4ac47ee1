//! Keeps a container from starting while an ending task still writes one of its volumes.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use tokio::sync::watch;
use weft_model::{
    Desired, TaskId,
    assignments::{Item, Key},
    spec::{Access, Mount},
};
use weft_worker_runtime::{ContainerId, Found, Phase, labels};

use crate::cluster::{Assigned, Source};

/// A container and the data that it may write.
#[derive(Clone)]
pub(crate) struct Writer {
    id: ContainerId,
    /// ID and name of its task.
    task: Option<(TaskId, String)>,
    /// ID of its service, or its own.
    owner: String,
    data: BTreeSet<String>,
    /// Owners that the user has run on the same data beside this container. Their next containers
    /// need not wait for it.
    companions: BTreeSet<String>,
}

impl Writer {
    pub(crate) fn new(
        id: &ContainerId,
        mounts: &[Mount],
        labels: &BTreeMap<String, String>,
    ) -> Self {
        let data = mounts.iter().filter_map(|mount| match mount {
            Mount::Volume { name, access: Access::ReadWrite, .. } => Some(format!("volume {name}")),
            // The same directory at the same place suggests the same program. A socket has no data.
            Mount::Bind { source, target, access: Access::ReadWrite, .. }
                if Path::new(source).extension().is_none_or(|it| it != "sock") =>
            {
                Some(format!(
                    "{} at {}",
                    normalized(source).display(),
                    normalized(target).display()
                ))
            }
            _ => None,
        });
        Self {
            id: id.clone(),
            task: id
                .as_str()
                .parse()
                .ok()
                .zip(labels.get(labels::TASK_NAME).cloned())
                .filter(|_| !labels.contains_key(labels::RUN)),
            owner: labels.get(labels::SERVICE_ID).map_or(id.as_str(), String::as_str).to_owned(),
            data: data.collect(),
            companions: BTreeSet::new(),
        }
    }

    /// Returns why `next` must wait for the end of this container.
    fn excludes(
        &self,
        next: &Self,
        (source, assignments): &Assigned,
        is_stopping: &dyn Fn(&ContainerId) -> bool,
    ) -> Option<String> {
        let ((id, name), data) = (self.task.as_ref()?, self.data.intersection(&next.data).next()?);
        let is_ending = match assignments.items.get(&Key::Task(*id)) {
            Some(Item::Task(task)) => task.desired != Desired::Running,
            _ => matches!(source, Source::Managers | Source::Alone),
        };
        ((is_ending || is_stopping(&self.id)) && !self.companions.contains(&next.owner))
            .then(|| format!("waits for {name} to release {data}"))
    }
}

/// The containers of this node that may be writing.
#[derive(Default)]
pub struct Writers(watch::Sender<Vec<Writer>>);

impl Writers {
    /// Begins with the containers that an earlier daemon has left running.
    pub(crate) fn of(found: &[Found]) -> Self {
        let all = Self::default();
        let running =
            found.iter().filter(|it| matches!(it.status.phase, Phase::Starting | Phase::Running));
        for config in running.filter_map(|it| it.config.as_ref()) {
            let writer = Writer::new(&config.id, &config.spec.mounts, &config.spec.labels);
            all.0.send_modify(|all| add(all, writer));
        }
        all
    }

    /// Adds a container that is about to start, or returns why it has to wait. `is_stopping` tells the
    /// stops that the managers have not ordered.
    pub(crate) fn enter(
        &self,
        next: &Writer,
        assigned: &Assigned,
        is_stopping: &dyn Fn(&ContainerId) -> bool,
    ) -> Result<(), String> {
        let mut obstacle = None;
        self.0.send_if_modified(|all| {
            all.retain(|it| it.id != next.id);
            obstacle = all.iter().find_map(|it| it.excludes(next, assigned, is_stopping));
            if obstacle.is_none() {
                add(all, next.clone());
            }
            false
        });
        obstacle.map_or(Ok(()), Err)
    }

    /// Removes a container of which no process is left.
    pub(crate) fn leave(&self, id: &ContainerId) {
        self.0.send_modify(|all| all.retain(|it| it.id != *id));
    }

    /// Returns a channel that changes when a container leaves.
    pub(crate) fn departures(&self) -> watch::Receiver<Vec<Writer>> {
        self.0.subscribe()
    }
}

/// Returns a path without `.` and without repeated or trailing slashes.
fn normalized(path: &str) -> PathBuf {
    Path::new(path).components().collect()
}

fn add(all: &mut Vec<Writer>, mut new: Writer) {
    for other in all.iter_mut().filter(|it| !it.data.is_disjoint(&new.data)) {
        other.companions.insert(new.owner.clone());
        new.companions.insert(other.owner.clone());
    }
    if !new.data.is_empty() {
        all.push(new);
    }
}
