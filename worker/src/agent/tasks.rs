//! Tasks of this node, with one driver for each.
//!
//! A driver learns the requested state through a `watch` channel, so it sees only the newest one.
//! After a crash at any step, the next run of the daemon continues from the container's
//! directories.

mod make;
mod outcome;
mod owner;
mod primary;
mod secrets;
mod sockets;
mod traffic;
mod unhealthy;
mod waits;

use std::{collections::BTreeMap, sync::Arc};

use tokio::{
    sync::watch,
    task::{Id, JoinSet},
};
use weft_dns::files::Overrides;
use weft_model::{Assignments, Task, TaskId, object::Holder};
use weft_worker_runtime::{Found, NetNamespace, Phase};

use super::report::ReportQueue;
use crate::network::desired::{AssignmentIndex, LocalSandbox};
use crate::{cluster::Source, containers::context::Context, network::reconciler::SandboxConfig};

pub use make::attachments_label;
pub(crate) use traffic::wait_idle;

/// Containers that an earlier run left, by task.
pub type Leftovers = BTreeMap<TaskId, Found>;

/// Separates the containers of tasks from unknown ones.
pub fn sort_found(found: Vec<Found>) -> (Leftovers, Vec<Found>) {
    let mut leftovers = Leftovers::new();
    let mut unknown = Vec::new();
    for found in found {
        match found.id.as_str().parse() {
            Ok(task) => _ = leftovers.insert(task, found),
            Err(_) => unknown.push(found),
        }
    }
    (leftovers, unknown)
}

/// Returns the sandboxes of running containers, for the first reconciliation.
pub fn adopted(leftovers: &Leftovers, kept: &Assignments) -> BTreeMap<Holder, SandboxConfig> {
    let tasks = AssignmentIndex::new(kept).tasks;
    let dns = |id| tasks.get(id).map(|task| make::overrides(task)).unwrap_or_default();
    leftovers
        .iter()
        .filter(|(_, found)| found.status.phase == Phase::Running)
        .filter_map(|(id, found)| Some((Holder::Task(*id), sandbox_config(found, dns(id))?)))
        .collect()
}

fn sandbox_config(found: &Found, dns: Overrides) -> Option<SandboxConfig> {
    let config = found.config.as_ref().filter(|config| config.network == NetNamespace::Own)?;
    let attachments = attachments_label(&config.spec.labels);
    let local = LocalSandbox::new(found.netns()?, found.status.dns_port, attachments);
    Some(SandboxConfig { local, dns })
}

/// Runs a driver for each assigned task.
pub async fn run(context: Arc<Context>, reports: Arc<ReportQueue>, mut leftovers: Leftovers) {
    let mut assigned = context.assigned.clone();
    let mut drivers = TaskDrivers { reports, ..TaskDrivers::default() };
    loop {
        let (source, assignments) = assigned.borrow_and_update().clone();
        let indexed = AssignmentIndex::new(&assignments);
        for (id, task) in &indexed.tasks {
            drivers.want(&context, *id, task, &mut leftovers);
        }
        if source == Source::Managers {
            drivers.remove_unassigned(&indexed);
            for (id, found) in std::mem::take(&mut leftovers) {
                drivers.spawn(&context, id, None, Some(found));
            }
        }
        loop {
            tokio::select! {
                changed = assigned.changed() => match changed {
                    Ok(()) => break,
                    Err(_) => return,
                },
                Some(ended) = drivers.set.join_next_with_id() => drivers.reap(ended),
            }
        }
    }
}

#[derive(Default)]
struct TaskDrivers {
    reports: Arc<ReportQueue>,
    wanted: BTreeMap<TaskId, watch::Sender<Option<Arc<Task>>>>,
    ids: BTreeMap<Id, TaskId>,
    set: JoinSet<()>,
}

impl TaskDrivers {
    fn want(&mut self, context: &Arc<Context>, id: TaskId, task: &Task, leftovers: &mut Leftovers) {
        if let Some(driver) = self.wanted.get(&id) {
            if driver.borrow().as_deref() != Some(task) {
                driver.send_replace(Some(Arc::new(task.clone())));
            }
            return;
        }
        self.spawn(context, id, Some(Arc::new(task.clone())), leftovers.remove(&id));
    }

    /// Stops and removes tasks that the managers no longer know.
    fn remove_unassigned(&self, indexed: &AssignmentIndex<'_>) {
        for (_, driver) in self.wanted.iter().filter(|(id, _)| !indexed.tasks.contains_key(id)) {
            driver.send_if_modified(|wanted| wanted.take().is_some());
        }
    }

    /// Without a task, the driver only removes what was found.
    fn spawn(
        &mut self,
        context: &Arc<Context>,
        id: TaskId,
        task: Option<Arc<Task>>,
        found: Option<Found>,
    ) {
        let (sender, wanted) = watch::channel(task);
        let driving = owner::run(Arc::clone(context), Arc::clone(&self.reports), id, wanted, found);
        let running = self.set.spawn(driving);
        self.ids.insert(running.id(), id);
        self.wanted.insert(id, sender);
    }

    fn reap(&mut self, ended: Result<(Id, ()), tokio::task::JoinError>) {
        let id = match ended {
            Ok((id, ())) => id,
            Err(error) => {
                tracing::error!(%error, "task driver failed");
                error.id()
            }
        };
        if let Some(task) = self.ids.remove(&id) {
            self.wanted.remove(&task);
        }
    }
}
