//! The members that serve, as the managers list them.

use std::{collections::BTreeSet, thread};

use weft_tests::eventually;

use crate::cluster::{Cluster, PATIENCE, ensure};

#[derive(Clone, Debug)]
pub struct Task {
    pub id: String,
    /// Name in the stack file.
    pub service: String,
    pub slot: usize,
    pub host: usize,
    pub is_primary: bool,
}

impl Task {
    fn parse(line: &str) -> Option<Self> {
        let [id, name, node, "Running", "Running", ..] = Vec::from_iter(line.split(' '))[..] else {
            return None;
        };
        let (service, slot) = name.strip_prefix("db_")?.split_once('.')?;
        Some(Self {
            id: id.to_owned(),
            service: service.to_owned(),
            slot: slot.parse().ok()?,
            host: node.strip_prefix('n')?.parse().ok()?,
            is_primary: line.contains("(primary)"),
        })
    }
}

impl Cluster {
    pub fn tasks(&self) -> Vec<Task> {
        let format = "{{.ID}} {{.Name}} {{.Node}} {{.DesiredState}} {{.CurrentState}}";
        let list = eventually("the managers list the tasks", PATIENCE, || {
            self.manager().weft(&["stack", "ps", "--format", format, "db"]).text()
        });
        list.lines().filter_map(Task::parse).filter(|task| Some(task.host) != self.away).collect()
    }

    pub fn tasks_where(&self, is_wanted: impl Fn(&Task) -> bool) -> Vec<Task> {
        self.tasks().into_iter().filter(is_wanted).collect()
    }

    pub fn primary(&self) -> Task {
        eventually("a member is the primary", PATIENCE, || {
            self.tasks_where(|task| task.is_primary).pop().ok_or_else(|| "none".to_owned())
        })
    }

    /// Returns those of the tasks that still serve.
    pub fn kept(&self, before: &[Task]) -> Vec<Task> {
        self.tasks_where(|task| before.iter().any(|old| old.id == task.id))
    }

    /// Waits until all these tasks serve. One that was only unready does; a stopped one never will.
    #[track_caller]
    pub fn check_kept(&self, before: &[Task]) {
        eventually("the members have kept their tasks", PATIENCE, || {
            let kept = self.kept(before);
            ensure(kept.len() == before.len(), (before, kept))
        });
    }

    /// Succeeds if each service has one member on each server.
    pub fn is_spread(&self) -> Result<(), String> {
        let tasks = self.tasks();
        let places = BTreeSet::from_iter(tasks.iter().map(|task| (&task.service, task.host)));
        let wanted = self.servers.len() * self.database.services.len();
        ensure(tasks.len() == wanted && places.len() == wanted, &tasks)
    }

    /// Does some work, during which two members of each service must serve.
    pub fn with_quorum<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        thread::scope(|scope| {
            let worker = scope.spawn(work);
            eventually("the work ends", PATIENCE * 3, || {
                let tasks = self.tasks();
                for service in self.database.services {
                    let serving = tasks.iter().filter(|task| task.service == *service).count();
                    assert!(serving >= 2, "{service} has lost its quorum: {tasks:?}");
                }
                ensure(worker.is_finished(), tasks)
            });
            worker.join().expect("the work succeeds")
        })
    }
}
