//! Actions on containers that operators and managers share: start, stop, kill, remove, exec.

use std::{path::PathBuf, sync::Arc, time::Duration};

use tokio::{
    sync::{Mutex, Semaphore, oneshot},
    task::JoinSet,
};
use tonic::{Code, Status, Streaming};
use weft_model::{
    command::Force,
    object::{HealthState, Holder},
    spec::STOP_GRACE,
};
use weft_proto::{
    convert::status::hinted,
    v1::{self, ExecRequest, exec_request::Start},
};
use weft_worker_runtime::{Error, ExecConfig, Found, Phase};

use super::exec::{self, Answers, signal};
use super::{Sources, describe, own, refusal};
use crate::cluster::LeaderRequest;
use crate::containers::health::Health;
use crate::network::desired::AssignmentIndex;

/// Maximum number of concurrent `exec` commands.
const EXEC_SESSIONS_MAX: usize = 256;

/// Maximum time that the removal of a container waits for its task to end.
const TASK_END: Duration = Duration::from_secs(10);

/// Runs the actions. Dropping it kills detached commands and cancels pending stops.
pub(super) struct Actions {
    sources: Sources,
    /// Directory of the runtime, with symlinks resolved.
    pub state_dir: PathBuf,
    sessions: Arc<Semaphore>,
    /// Work that continues without its caller: pending stops and detached commands.
    background: Mutex<JoinSet<()>>,
}

impl Actions {
    pub fn new(sources: Sources) -> Self {
        // The directory existed when the runtime started. If it is gone, the given path is more
        // helpful.
        let state_dir = std::fs::canonicalize(&sources.state_dir);
        Self {
            state_dir: state_dir.unwrap_or_else(|_| sources.state_dir.clone()),
            sources,
            sessions: Arc::new(Semaphore::new(EXEC_SESSIONS_MAX)),
            background: Mutex::default(),
        }
    }

    /// Runs `work` to its end, whether or not its caller waits.
    async fn in_background(&self, work: impl Future<Output = ()> + Send + 'static) {
        let mut background = self.background.lock().await;
        // Removes the tasks that have ended.
        while background.try_join_next().is_some() {}
        background.spawn(work);
    }

    /// Describes a task's container, with its health while it runs or if that has ended it.
    pub fn describe(&self, found: &Found, indexed: &AssignmentIndex<'_>) -> v1::Container {
        let default_ip = self.sources.local.as_ref().and_then(|local| local.defaults.ip);
        let mut shown = describe::container(found, indexed, &self.state_dir, default_ip);
        if let Some(local) = &self.sources.local {
            local.describe_plugins(&mut shown.networks);
        }
        let task = found.id.as_str().parse().ok();
        let health = task.and_then(|task| self.sources.health.of(task));
        // The checks are lost when the daemon restarts.
        let has_failed =
            task.and_then(|id| indexed.tasks.get(&id)).is_some_and(|it| it.status.unhealthy);
        let health =
            health.or_else(|| has_failed.then(|| Health::unprobed(HealthState::Unhealthy)));
        shown.health = health.as_ref().map(own::health);
        shown
    }

    /// Stops a container unless it has ended, by default after its own grace period.
    pub async fn stop(&self, found: &Found, grace: Option<Duration>) -> Result<(), Status> {
        if has_ended(found) {
            return Ok(());
        }
        let own = found.config.as_ref().map_or(STOP_GRACE, |config| config.spec.stop_grace);
        let grace = grace.unwrap_or(own);
        let (told, stopped) = oneshot::channel();
        let (runtime, id) = (Arc::clone(&self.sources.runtime), found.id.clone());
        // SIGKILL must follow even if the caller disconnects.
        self.in_background(async move {
            // Fails if the caller has disconnected.
            let _ = told.send(runtime.stop(&id, grace).await);
        })
        .await;
        match stopped.await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(refusal::status(error)),
            Err(_) => Err(Status::unavailable("the daemon is shutting down")),
        }
    }

    /// Has the managers replace a task that has ended. Its container never runs twice.
    pub async fn start(&self, found: &Found) -> Result<(), Status> {
        let task = found.id.as_str().parse().map_err(super::internal)?;
        self.sources.local()?.backend.ask(&LeaderRequest::StartTask(task)).await
    }

    pub async fn kill(&self, found: &Found, signal: i32) -> Result<(), Status> {
        self.sources.runtime.kill(&found.id, signal).await.map_err(|error| match error {
            // A container without a shim has ended.
            Error::ShimGone { id } => refusal::status(Error::NotRunning { id }),
            error => refusal::status(error),
        })
    }

    /// Removes the container of a task. If it has not ended, the task fails and is replaced.
    pub async fn remove(&self, found: &Found, force: Force) -> Result<(), Status> {
        if force == Force::No && !has_ended(found) {
            let name = found.config.as_ref().map_or(found.id.as_str(), |config| &config.name);
            let text = format!("container {name} is running, and is managed by a service");
            let hint = "to have it replaced: weft rm --force; to end it: weft service scale, weft service rm";
            return Err(hinted(Code::FailedPrecondition, text, Some(hint)));
        }
        // A container that is not running refuses the signal, and is removed all the same.
        let _ = self.kill(found, libc::SIGKILL).await;
        if let Ok(task) = found.id.as_str().parse() {
            // The task reads the exit code and removes the links, which needs the container.
            let mut status = self.sources.reconcile_status.clone();
            let ended = status.wait_for(|now| !now.sandboxes.contains(&Holder::Task(task)));
            let _ = tokio::time::timeout(TASK_END, ended).await;
        }
        self.sources.runtime.remove(&found.id).await.map_err(refusal::status)
    }

    pub async fn exec(
        &self,
        found: &Found,
        config: ExecConfig,
        start: &Start,
        requests: Streaming<ExecRequest>,
    ) -> Result<Answers, Status> {
        let permit = Arc::clone(&self.sessions).try_acquire_owned().map_err(|_| {
            let text =
                format!("this node already runs the maximum of {EXEC_SESSIONS_MAX} exec commands");
            Status::new(Code::ResourceExhausted, text)
        })?;
        let session = match self.sources.runtime.exec(&found.id, config).await {
            Ok(session) => session,
            Err(error) => return exec::not_started(error),
        };
        if let (Some(runtime), Some(program)) =
            (self.sources.runtime.embedded(), start.args.first())
        {
            // Without the arguments, which may be secret.
            runtime.announce(&found.id, &format!("exec_start: {program}"), &[]);
        }
        if !start.detach {
            return exec::attached(session, requests, start, permit);
        }
        let work = exec::detached(session, permit)?;
        self.in_background(work).await;
        Ok(exec::only_started())
    }
}

pub(super) fn has_ended(found: &Found) -> bool {
    match found.status.phase {
        Phase::Exited(_) | Phase::Failed { .. } => true,
        Phase::Created | Phase::Starting | Phase::Running => false,
    }
}

/// Returns the signal of a kill request; 0 means SIGKILL.
pub(super) fn kill_signal(number: u32) -> Result<i32, Status> {
    if number == 0 { Ok(libc::SIGKILL) } else { signal(number) }
}
