//! Keeps the environment variables of tasks, which are often passwords, off the disk.
//!
//! A container has its own variables, so only those of starting tasks must outlive the daemon. They
//! are saved in the run directory, which is in memory. After a reboot, such tasks wait for the
//! managers.

use std::{
    borrow::Cow,
    collections::{BTreeMap, btree_map::Entry},
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use weft_model::{
    Assignments, Desired, Task, TaskId, TaskState,
    assignments::{Item, Key},
};
use weft_proto::file;

const FILE: &str = "environments";
/// Stands for the variables of a starting task on disk. No container can be created with it.
const ELSEWHERE: &str = "=";

#[derive(Debug)]
pub(super) struct Environments {
    path: PathBuf,
    /// Content of the file.
    saved: BTreeMap<TaskId, Vec<String>>,
}

impl Environments {
    pub(super) fn open(run_dir: &Path) -> Self {
        let path = run_dir.join(FILE);
        let saved = fs::read(&path).ok().and_then(|bytes| weft_proto::msgpack::decode(&bytes).ok());
        Self { path, saved: saved.unwrap_or_default() }
    }

    /// Saves the variables of new starting tasks, and returns the assignments without any.
    pub(super) fn take_from<'a>(
        &mut self,
        mut assignments: Cow<'a, Assignments>,
    ) -> io::Result<Cow<'a, Assignments>> {
        let mut new = Vec::new();
        for task in tasks(&assignments).into_iter().filter(|task| !task.container.env.is_empty()) {
            let mut env = Vec::new();
            if starts(&task) {
                env.push(ELSEWHERE.to_owned());
                if let Entry::Vacant(entry) = self.saved.entry(task.id) {
                    new.push(task.id);
                    entry.insert(task.container.env.clone());
                }
            }
            set(assignments.to_mut(), task, env);
        }
        if !new.is_empty()
            && let Err(error) = self.write()
        {
            self.saved.retain(|id, _| !new.contains(id));
            return Err(error);
        }
        Ok(assignments)
    }

    /// Forgets the variables that the assignments on disk do not refer to.
    pub(super) fn keep_for(&mut self, assignments: &Assignments) {
        let before = self.saved.len();
        self.saved.retain(|id, _| {
            matches!(assignments.items.get(&Key::Task(*id)), Some(Item::Task(task)) if starts(task))
        });
        if self.saved.len() < before {
            // After a failure, the file has more than is needed until the next change.
            let _ = self.write();
        }
    }

    /// Gives the starting tasks their variables, and removes those whose variables are lost.
    pub(super) fn restore(&self, assignments: &mut Assignments) {
        for task in tasks(assignments).into_iter().filter(|task| task.container.env == [ELSEWHERE])
        {
            match self.saved.get(&task.id) {
                Some(env) => set(assignments, task, env.clone()),
                None => drop(assignments.items.remove(&Key::Task(task.id))),
            }
        }
    }

    fn write(&self) -> io::Result<()> {
        match self.saved.is_empty() {
            true => fs::remove_file(&self.path),
            false => file::replace(&self.path, &super::encode(&self.saved)?),
        }
    }
}

/// Returns whether the node may still have to create the task's container.
fn starts(task: &Task) -> bool {
    task.status.state < TaskState::Running && task.desired < Desired::Shutdown
}

fn tasks(assignments: &Assignments) -> Vec<Arc<Task>> {
    let tasks = assignments.items.others().values().filter_map(|item| match item {
        Item::Task(task) => Some(Arc::clone(task)),
        _ => None,
    });
    tasks.collect()
}

fn set(assignments: &mut Assignments, mut task: Arc<Task>, env: Vec<String>) {
    Arc::make_mut(&mut Arc::make_mut(&mut task).container).env = env;
    assignments.items.insert(Key::Task(task.id), Item::Task(task));
}
