//! The leader's calls to plugins: addresses for services and tasks on networks with an address
//! management driver, and the release of unused resources. Each service and each plugin has a job of
//! its own, so a plugin that hangs delays only its users.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::task::JoinSet;
use tonic::Status;
use tracing::warn;
use weft_manager_controller::ids::IdSource;
use weft_model::{
    AttachmentId, Command, Desired, NetworkId, ServiceId, State, Task, TaskState,
    command::NewAttachment, object::PendingReason,
};
use weft_proto::convert::status::{hint_of, refused};

use crate::shared::{Core, Granted};

/// Delay after a failed job.
const RETRY: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    Replay(NetworkId),
    Release(String),
    Addresses(ServiceId),
}

pub(super) async fn run(core: Arc<Core>) {
    if core.plugins.is_none() {
        return std::future::pending().await;
    }
    let mut changes = core.store.watch();
    let (mut running, mut busy) = (JoinSet::new(), BTreeSet::new());
    let mut jobs: Vec<_> = with_driver(&core.store.view()).map(Job::Replay).collect();
    loop {
        changes.mark_unchanged();
        jobs.extend(needed(&core.store.view()));
        for job in jobs.drain(..).filter(|job| busy.insert(job.clone())) {
            running.spawn(job.run(Arc::clone(&core)));
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() {
                return;
            },
            Some(ended) = running.join_next() => {
                let Ok(job) = ended else { return };
                busy.remove(&job);
            }
        }
        tokio::time::sleep(core.timings.debounce).await;
    }
}

fn with_driver(state: &State) -> impl Iterator<Item = NetworkId> {
    state.networks().filter(|it| it.spec.ipam_driver.is_some()).map(|it| it.id)
}

fn needed(state: &State) -> BTreeSet<Job> {
    let mut jobs: BTreeSet<_> =
        state.releases().map(|release| Job::Release(release.plugin.clone())).collect();
    if with_driver(state).next().is_some() {
        let services = state.services().filter(|it| !state.missing_vips(it).is_empty());
        jobs.extend(services.map(|service| Job::Addresses(service.id)));
        jobs.extend(waiting(state).map(|task| Job::Addresses(task.service)));
    }
    jobs
}

/// Returns the tasks that need an address from a plugin.
fn waiting(state: &State) -> impl Iterator<Item = &Arc<Task>> {
    state.unassigned_tasks().filter(move |task| {
        task.status.state == TaskState::New
            && task.desired == Desired::Running
            && task.networks.iter().any(|usage| state.has_ipam_driver(usage.network))
    })
}

fn waiting_of(state: &State, service: ServiceId) -> Vec<Arc<Task>> {
    waiting(state).filter(|task| task.service == service).cloned().collect()
}

impl Job {
    async fn run(self, core: Arc<Core>) -> Self {
        let result = match &self {
            Self::Replay(network) => replay(&core, *network).await,
            Self::Release(plugin) => release(&core, plugin).await,
            Self::Addresses(service) => assign(&core, *service).await,
        };
        if let Err(status) = result {
            warn!(job = ?self, error = status.message(), "failed to call a plugin");
            if let Self::Addresses(service) = &self {
                explain(&core, *service, &status).await;
            }
            tokio::time::sleep(RETRY).await;
        }
        self
    }
}

async fn replay(core: &Core, id: NetworkId) -> Result<(), Status> {
    let state = core.store.view();
    let Some(network) = state.network(id) else { return Ok(()) };
    core.plugins()?.replay(&state, network).await.map_err(|error| refused(&error))
}

async fn release(core: &Core, plugin: &str) -> Result<(), Status> {
    loop {
        // A former leader must not release an address that has been assigned again.
        let next = core.current().await?.releases().find(|it| it.plugin == plugin).cloned();
        let Some(release) = next else { return Ok(()) };
        core.plugins()?.release(&release).await.map_err(|error| refused(&error))?;
        core.write(vec![Command::Released { release }]).await?;
    }
}

/// Assigns the virtual addresses of a service, and then those of its tasks.
async fn assign(core: &Core, service: ServiceId) -> Result<(), Status> {
    let state = core.current().await?;
    let missing = state.service(service).map(|it| state.missing_vips(it)).unwrap_or_default();
    for network in missing {
        let decide = |granted: Granted| async move {
            let addresses = granted.get(&network).cloned().unwrap_or_default();
            let command = Command::SetVip { service, network, addresses };
            core.decide(crate::shared::OnBehalf::OF_CLUSTER, None, &mut |_, _| Ok(command.clone()))
                .await
                .map(drop)
        };
        core.with_addresses(&[network], &[], decide).await?;
    }
    for task in waiting_of(&state, service) {
        let networks: Vec<_> = task.networks.iter().map(|usage| usage.network).collect();
        let decide = |granted: Granted| async move {
            core.decide(crate::shared::OnBehalf::OF_CLUSTER, None, &mut |state, ids| {
                attach(state, &task, &granted, ids)
            })
            .await
            .map(drop)
        };
        core.with_addresses(&networks, &[], decide).await?;
    }
    Ok(())
}

fn attach(
    state: &State,
    task: &Task,
    granted: &Granted,
    ids: &mut dyn IdSource,
) -> Result<Command, Status> {
    let mut attachments = Vec::new();
    for network in task.networks.iter().map(|usage| usage.network) {
        let addresses = match granted.get(&network) {
            Some(addresses) => addresses.clone(),
            None => state.choose_addresses(network).map_err(|error| refused(&error))?,
        };
        let id = AttachmentId::from_bytes(ids.bytes());
        attachments.push(NewAttachment { id, network, addresses });
    }
    Ok(Command::Attach { task: task.id, attachments })
}

/// Records why the tasks of a service have no addresses.
async fn explain(core: &Core, service: ServiceId, status: &Status) {
    let (reason, now) = (status.message().to_owned(), core.clock.now());
    let stuck = PendingReason {
        reason,
        hint: hint_of(status).unwrap_or_default(),
        since: now,
        awaits_service: false,
    };
    let mut tasks = waiting_of(&core.store.view(), service);
    tasks.retain(|task| task.stuck.as_ref().is_none_or(|known| known.reason != stuck.reason));
    let explain = |task: &Arc<Task>| Command::Explain { task: task.id, stuck: Some(stuck.clone()) };
    let commands: Vec<_> = tasks.iter().map(explain).collect();
    if !commands.is_empty() {
        super::control::write(core, now, commands).await;
    }
}
