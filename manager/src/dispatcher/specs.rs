//! The specs of the tasks in a node's assignments.
//!
//! A spec may have a megabyte, and a node hundreds of tasks. Only a task that starts needs all of
//! a large spec: after that its container has it. So the size of the assignments depends on how
//! many tasks start at once, which is limited for each service.

use std::{collections::BTreeMap, sync::Arc};

use weft_manager_controller::{templates, volumes::kinds};
use weft_model::{
    Assignments, Desired, ServiceId, State, Task, TaskId, TaskState,
    assignments::{Item, Key},
    command::TaskReport,
    spec::{ContainerSpec, Field, Invalid, ServiceSpec},
};

/// Size from which a spec is large.
const LARGE: usize = 16 * 1024;
/// Size of a service's large specs on a node from which its further tasks wait until others have
/// started.
const STARTING_MAX: usize = 8 * 1024 * 1024;
/// Maximum size of the specs of all replicas of a service. Managers store a copy for each task.
const TOTAL_MAX: usize = 256 * 1024 * 1024;

/// Checks that the managers can store the tasks of a service.
pub(crate) fn check_total(spec: &ServiceSpec) -> Result<(), Invalid> {
    let (replicas, bytes) = (spec.mode.replicas().unwrap_or(1), size(&spec.container));
    let most = TOTAL_MAX / bytes.max(1);
    if replicas as usize <= most {
        return Ok(());
    }
    let reason = format!("at most {most} for a container whose settings have {bytes} bytes");
    Err(Invalid::new(Field::Replicas, replicas, reason)
        .hint("put large texts into a config: weft config create"))
}

/// The specs that a session has sent, so that templates are expanded once for each task.
#[derive(Default)]
pub(super) struct Specs(BTreeMap<TaskId, Sent>);

struct Sent {
    /// The spec in the state from which this one was made.
    source: Arc<ContainerSpec>,
    spec: Arc<ContainerSpec>,
    /// Size, if the spec is large and complete; otherwise 0.
    bytes: usize,
}

impl Specs {
    /// Gives the tasks the specs that the node needs, and leaves out the tasks that must wait.
    /// Returns reports about those that can never start.
    pub(super) fn apply(
        &mut self,
        assignments: &mut Assignments,
        state: &State,
    ) -> Vec<TaskReport> {
        let mut before = std::mem::take(&mut self.0);
        let tasks = assignments.items.others().values().filter_map(|item| match item {
            Item::Task(task) => Some(Arc::clone(task)),
            _ => None,
        });
        let is_new = |task: &Task, before: &BTreeMap<TaskId, Sent>| {
            task.status.state == TaskState::Assigned && !before.contains_key(&task.id)
        };
        // A task that the node already has is never taken away from it.
        let mut tasks = Vec::from_iter(tasks);
        tasks.sort_by_key(|task| is_new(task, &before));
        let (mut starting, mut rejected) = (BTreeMap::<ServiceId, usize>::new(), Vec::new());
        for task in tasks {
            let (key, used) = (Key::Task(task.id), starting.entry(task.service).or_default());
            if starts(&task) && is_new(&task, &before) && *used >= STARTING_MAX {
                assignments.items.remove(&key);
                continue;
            }
            let known = before.remove(&task.id).filter(|sent| sent.source == task.container);
            let sent = match known.map_or_else(|| Sent::new(&task, state), Ok) {
                Ok(sent) if starts(&task) => sent,
                Ok(sent) => sent.shortened(),
                Err(error) => {
                    rejected.push(rejection(&task, &error));
                    assignments.items.remove(&key);
                    continue;
                }
            };
            *used += sent.bytes;
            if !Arc::ptr_eq(&sent.spec, &task.container) {
                let container = Arc::clone(&sent.spec);
                let task = Task { container, ..Task::clone(&task) };
                assignments.items.insert(key, Item::Task(Arc::new(task)));
            }
            self.0.insert(task.id, sent);
        }
        rejected
    }
}

impl Sent {
    fn new(task: &Task, state: &State) -> Result<Self, Invalid> {
        let source = Arc::clone(&task.container);
        let mut spec = match templates::expanded(task, state) {
            Ok(Some(expanded)) => Arc::new(expanded),
            Err(error) if starts(task) => return Err(error),
            Ok(None) | Err(_) => Arc::clone(&source),
        };
        if let Some(node) = task.node.and_then(|id| state.node(id)).filter(|_| starts(task)) {
            kinds::name_plugins(state, &mut spec, node);
        }
        let bytes = Some(size(&spec)).filter(|bytes| *bytes >= LARGE).unwrap_or(0);
        Ok(Self { source, spec, bytes })
    }

    /// Leaves out what only the creation of a container needs, if the spec is large. The program
    /// stays, because a spec without one cannot be merged with every image.
    fn shortened(self) -> Self {
        if self.bytes == 0 {
            return self;
        }
        let mut spec = Arc::unwrap_or_clone(self.spec);
        (spec.env, spec.labels) = Default::default();
        for words in [&mut spec.entrypoint, &mut spec.args] {
            *words = Vec::from_iter(words.first().cloned());
        }
        Self { source: self.source, spec: Arc::new(spec), bytes: 0 }
    }
}

/// Returns whether the node may still have to create the task's container.
fn starts(task: &Task) -> bool {
    task.status.state < TaskState::Running && task.desired < Desired::Shutdown
}

fn size(spec: &ContainerSpec) -> usize {
    rmp_serde::to_vec(spec).map_or(0, |bytes| bytes.len())
}

fn rejection(task: &Task, error: &Invalid) -> TaskReport {
    TaskReport {
        task: task.id,
        state: TaskState::Rejected,
        message: "rejected".to_owned(),
        error: error.to_string(),
        exit_code: None,
        pid: 0,
        released: false,
        unhealthy: false,
        prepared: false,
        unready: false,
        primary: false,
    }
}
