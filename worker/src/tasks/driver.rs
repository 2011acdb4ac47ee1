//! Driver of one task: creates, starts, watches, releases and finally removes its container.

use std::sync::Arc;

use tokio::sync::watch;
use weft_model::{
    Desired, Task, TaskId, TaskState,
    command::TaskReport,
    object::{HealthState, Holder},
    spec::{ContainerSpec, PublishMode},
};

use super::{Context, make, sandbox_config, secrets, traffic, unhealthy};
use crate::{
    container::{Created, Exit, Found, Image, Phase, chain},
    desired::{AssignmentIndex, LocalSandbox},
    health::{self, Checked, Health},
    images::{self, Prepared},
    reconciler::SandboxConfig,
    volumes,
    workload::{RETRY, Workload, start_error},
};

type Wanted = watch::Receiver<Option<Arc<Task>>>;

/// Result of a task.
struct End {
    state: TaskState,
    message: String,
    error: String,
    exit_code: Option<i32>,
}

impl End {
    fn failed(error: impl ToString) -> Self {
        Self {
            state: TaskState::Failed,
            message: "failed".to_owned(),
            error: error.to_string(),
            exit_code: None,
        }
    }

    fn shutdown() -> Self {
        Self {
            state: TaskState::Shutdown,
            message: "shutdown".to_owned(),
            error: String::new(),
            exit_code: None,
        }
    }

    /// Returns the result of a task whose container has ended.
    fn of(exit: &Exit, was_wanted: bool) -> Self {
        let (state, message, error) = match (was_wanted, exit.code) {
            (false, _) => (TaskState::Shutdown, "shutdown", String::new()),
            (true, 0) => (TaskState::Complete, "finished", String::new()),
            (true, code) => {
                let why = match &exit.error {
                    Some(error) => error.clone(),
                    None if exit.oom => format!("task: out of memory ({code})"),
                    None => format!("task: non-zero exit ({code})"),
                };
                (TaskState::Failed, "failed", why)
            }
        };
        Self { state, message: message.to_owned(), error, exit_code: Some(exit.code) }
    }
}

/// Drives a task until nothing of it is left and it is no longer assigned.
pub(super) async fn drive(
    context: Arc<Context>,
    id: TaskId,
    mut wanted: Wanted,
    found: Option<Found>,
) {
    let config = found.as_ref().and_then(|found| found.config.as_ref());
    let volumes = config.map_or_else(Vec::new, |config| volumes::anonymous(&config.spec.mounts));
    let mut driver = Driver { context, id, volumes };
    let first = wanted.borrow_and_update().clone();
    if let Some(task) = first {
        let over = task.status.state.is_final() && task.released;
        if !over {
            let end = driver.run_container(&task, &mut wanted, found).await;
            driver.end(end).await;
        }
        // The container and its output are kept until the managers remove the task.
        while wanted.borrow_and_update().is_some() {
            if wanted.changed().await.is_err() {
                return;
            }
        }
    } else {
        driver.workload().disconnect().await;
    }
    driver.remove().await;
}

struct Driver {
    context: Arc<Context>,
    id: TaskId,
    /// Anonymous volumes, which are removed with the container.
    volumes: Vec<String>,
}

impl Driver {
    fn workload(&self) -> Workload<'_> {
        Workload {
            context: &self.context,
            holder: Holder::Task(self.id),
            id: make::container_id(self.id),
        }
    }

    /// Runs the container until its end.
    async fn run_container(
        &mut self,
        task: &Task,
        wanted: &mut Wanted,
        found: Option<Found>,
    ) -> End {
        let container = make::container_id(self.id);
        match found {
            Some(found) => match found.status.phase.clone() {
                Phase::Running => {
                    let task = &self.merged(task, &found).await;
                    if let Err(why) = self.adopt(task, &found).await {
                        tracing::warn!(task = %self.id, why, "failed to serve DNS for the task");
                    }
                    self.running(task, found.status.pid.unwrap_or(0), wanted).await
                }
                Phase::Exited(exit) => End::of(&exit, is_wanted(wanted)),
                Phase::Failed { reason } => End::failed(reason),
                // Partly created: start over with the same addresses.
                Phase::Created | Phase::Starting => {
                    if let Err(error) = self.context.runtime.remove(&container).await {
                        return End::failed(chain(&error));
                    }
                    self.begin(task, wanted).await
                }
            },
            None if task.status.state > TaskState::Preparing => End::failed(
                "the container no longer exists, possibly because the host was restarted",
            ),
            None => self.begin(task, wanted).await,
        }
    }

    async fn begin(&mut self, task: &Task, wanted: &mut Wanted) -> End {
        if !is_wanted(wanted) {
            return End::shutdown();
        }
        let Prepared { spec, image, reserved, .. } = match self.prepare(task, wanted).await {
            Ok(Some(prepared)) => prepared,
            Ok(None) => return End::shutdown(),
            Err(error) => return End::failed(chain(&error)),
        };
        self.volumes.extend(volumes::anonymous(&spec.mounts));
        let task = &Task { container: Arc::new(spec), ..task.clone() };
        let made = self.make(task, image, wanted).await;
        drop(reserved);
        match made {
            Ok(Some(pid)) => self.running(task, pid, wanted).await,
            Ok(None) => End::shutdown(),
            Err(end) => end,
        }
    }

    /// Merges the task's spec with its image, which is pulled if it is missing. Returns `None` if the
    /// task is no longer requested.
    async fn prepare(
        &self,
        task: &Task,
        wanted: &mut Wanted,
    ) -> Result<Option<Prepared>, images::Error> {
        let images = &self.context.images;
        let report =
            |message: &str| self.report(task_report(self.id, TaskState::Preparing, message));
        let prepared = images.prepare(&task.container).await;
        if !matches!(prepared, Err(images::Error::NotFound(_))) {
            report("preparing");
            return prepared.map(Some);
        }
        let pulling = images.pull_for_task(task, report);
        tokio::pin!(pulling);
        loop {
            tokio::select! {
                pulled = &mut pulling => {
                    let image_id = pulled?.id.to_string();
                    let spec = ContainerSpec { image_id, ..(*task.container).clone() };
                    return images.prepare(&spec).await.map(Some);
                }
                changed = wanted.changed() => {
                    if changed.is_err() {
                        // The daemon shuts down. The next run pulls again.
                        std::future::pending::<()>().await;
                    }
                    if !is_wanted(wanted) {
                        return Ok(None);
                    }
                }
            }
        }
    }

    /// Returns the task with the merged spec of a container that an earlier daemon created.
    async fn merged(&self, task: &Task, found: &Found) -> Task {
        let image = found.config.as_ref().map(|config| &config.image);
        let Some(Image::Layers { id, .. }) = image else { return task.clone() };
        let spec = ContainerSpec { image_id: id.clone(), ..(*task.container).clone() };
        match self.context.images.prepare(&spec).await {
            Ok(prepared) => Task { container: Arc::new(prepared.spec), ..task.clone() },
            Err(error) => {
                tracing::warn!(task = %self.id, %error, "failed to read the image's health check and stop settings");
                task.clone()
            }
        }
    }

    /// Creates and starts the container. Returns `None` if it is no longer requested.
    async fn make(
        &self,
        task: &Task,
        image: Image,
        wanted: &mut Wanted,
    ) -> Result<Option<i32>, End> {
        let secrets = secrets::wait_for(task, self.context.assigned.clone()).await;
        let Some(secrets) = secrets.map_err(End::failed)? else { return Ok(None) };
        let config = self.config(task, image)?;
        let created = self
            .context
            .runtime
            .create(config)
            .await
            .map_err(|error| End::failed(chain(&error)))?;
        if !task.container.host_network {
            self.connect_networks(task, created)?;
            if !self.wait_applied(wanted).await? {
                return Ok(None);
            }
        }
        if let Some(why) =
            traffic::unavailable_port(&self.context.reconciler, task, PublishMode::Host)
        {
            return Err(End::failed(why));
        }
        self.report(task_report(self.id, TaskState::Starting, "starting"));
        match self.context.runtime.start_with(&make::container_id(self.id), &secrets).await {
            Ok(pid) => Ok(Some(pid)),
            Err(error) => {
                let mut end = End::failed(start_error(&error));
                let status = self.context.runtime.status(&make::container_id(self.id)).await;
                if let Ok(Phase::Exited(exit)) = status.map(|status| status.phase) {
                    end.exit_code = Some(exit.code);
                }
                Err(end)
            }
        }
    }

    fn config(&self, task: &Task, image: Image) -> Result<crate::container::ContainerConfig, End> {
        let assigned = self.context.assigned.borrow().clone();
        let sorted = AssignmentIndex::new(&assigned.1);
        let endpoints: Vec<_> =
            task.attachments.iter().filter_map(|id| sorted.endpoints.get(id).copied()).collect();
        if endpoints.len() != task.attachments.len() {
            return Err(End::failed(
                "the addresses of the task are missing from the assignments of this node",
            ));
        }
        make::config(task, image, &endpoints, &self.context.host.now()).map_err(End::failed)
    }

    /// Passes the sandbox to the reconciler, and its sockets to the DNS server.
    fn connect_networks(&self, task: &Task, created: Created) -> Result<(), End> {
        let local = LocalSandbox {
            netns: created.netns,
            dns_port: created.dns.as_ref().map(|dns| dns.port),
            attachments: task.attachments.clone(),
            ifnames: Vec::new(),
            default_gateway: true,
        };
        let dns = make::overrides(task);
        self.workload().connect(SandboxConfig { local, dns }, created.dns).map_err(End::failed)
    }

    /// Waits until the kernel has applied the networks. Returns false if the task is no longer
    /// requested.
    async fn wait_applied(&self, wanted: &mut Wanted) -> Result<bool, End> {
        let workload = self.workload();
        let mut connected = std::pin::pin!(workload.connected(0));
        while is_wanted(wanted) {
            tokio::select! {
                connected = &mut connected => return connected.map(|()| true).map_err(End::failed),
                Ok(()) = wanted.changed() => {}
            }
        }
        Ok(false)
    }

    /// Takes over a running container, whose networks are already configured.
    async fn adopt(&self, task: &Task, found: &Found) -> Result<(), String> {
        if task.container.host_network {
            return Ok(());
        }
        let sandbox = sandbox_config(found, make::overrides(task))
            .ok_or("its saved configuration is missing")?;
        self.workload().adopt(sandbox).await
    }

    /// Waits for the container's end, and stops it when the task is no longer requested or
    /// unhealthy. With a health check, the task is reported running after the first successful
    /// check.
    async fn running(&self, task: &Task, pid: i32, wanted: &mut Wanted) -> End {
        let mut report = task_report(self.id, TaskState::Running, "started");
        report.pid = u32::try_from(pid).unwrap_or(0);
        report.error =
            traffic::unavailable_port(&self.context.reconciler, task, PublishMode::Ingress)
                .unwrap_or_default();
        traffic::wait_listening(task, pid).await;
        let (mut health, _watching) = self.check(task);
        let container = make::container_id(self.id);
        let exit = self.context.runtime.wait(&container);
        tokio::pin!(exit);
        let mut is_reported = false;
        loop {
            if !is_wanted(wanted) {
                traffic::drain(wanted, pid).await;
                return self.stop(task, None).await;
            }
            let seen = health.borrow_and_update().clone();
            match seen {
                Some(Health { state: HealthState::Unhealthy, probes, .. }) => {
                    let why = unhealthy::reason(probes.back());
                    if is_reported {
                        // Removes the task from DNS and load balancing.
                        report.unhealthy = true;
                        self.report(report);
                    }
                    return self.stop(task, Some(why)).await;
                }
                Some(Health { state: HealthState::Starting, .. }) => {}
                Some(Health { state: HealthState::Healthy, .. }) | None => {
                    if !is_reported {
                        self.report(report.clone());
                    }
                    is_reported = true;
                }
            }
            tokio::select! {
                exit = &mut exit => return match exit {
                    Ok(exit) => End::of(&exit, is_wanted(wanted)),
                    Err(error) => End::failed(chain(&error)),
                },
                // Without a health check there is no sender.
                Ok(()) = health.changed() => {}
                changed = wanted.changed() => if changed.is_err() {
                    // The daemon shuts down, but the container continues.
                    std::future::pending::<()>().await;
                }
            }
        }
    }

    /// Starts the health checks, if the spec has any.
    fn check(&self, task: &Task) -> (watch::Receiver<Option<Health>>, Option<health::Watching>) {
        // A container that was healthy under an earlier daemon stays healthy until a check fails.
        let was_healthy = task.status.state == TaskState::Running;
        let state = if was_healthy { HealthState::Healthy } else { HealthState::Starting };
        let checked = Checked {
            runtime: Arc::clone(&self.context.runtime),
            id: make::container_id(self.id),
            health: Health::unprobed(state),
        };
        let spec = task.container.health.as_ref();
        let first = health::command(spec).map(|_| checked.health.clone());
        if let Some(health) = &first {
            self.context.health.note(self.id, health.clone());
        }
        let (seen, seeing) = watch::channel(first);
        let (id, book) = (self.id, Arc::clone(&self.context.health));
        let watching = health::watch(checked, spec, move |health| {
            book.note(id, health.clone());
            seen.send_replace(Some(health.clone()));
        });
        (seeing, watching)
    }

    /// Stops a container that is no longer requested, or unhealthy.
    async fn stop(&self, task: &Task, unhealthy: Option<String>) -> End {
        let container = make::container_id(self.id);
        match self.context.runtime.stop(&container, task.container.stop_grace).await {
            Ok(exit) => match unhealthy {
                None => End::of(&exit, false),
                Some(why) => End { exit_code: Some(exit.code), ..End::failed(why) },
            },
            Err(error) => End::failed(chain(&error)),
        }
    }

    /// Reports the container's end, releases its networks, and reports the release.
    async fn end(&self, end: End) {
        self.context.health.forget(self.id);
        let mut report = task_report(self.id, end.state, &end.message);
        report.error = end.error;
        report.exit_code = end.exit_code;
        self.report(report.clone());
        self.workload().disconnect().await;
        while let Err(error) = self.context.runtime.release(&make::container_id(self.id)).await {
            tracing::warn!(task = %self.id, %error, "failed to release the container, retrying");
            tokio::time::sleep(RETRY).await;
        }
        report.released = true;
        self.report(report);
    }

    async fn remove(&self) {
        self.workload().remove().await;
        self.workload().remove_volumes(None, self.volumes.clone()).await;
        self.context.reports.forget(self.id);
    }

    fn report(&self, report: TaskReport) {
        tracing::info!(task = %self.id.short(), state = %report.state, error = report.error, "task changed state");
        self.context.reports.note(report);
    }
}

fn is_wanted(wanted: &mut Wanted) -> bool {
    wanted.borrow_and_update().as_ref().is_some_and(|task| task.desired == Desired::Running)
}

fn task_report(task: TaskId, state: TaskState, message: &str) -> TaskReport {
    TaskReport {
        task,
        state,
        message: message.to_owned(),
        error: String::new(),
        exit_code: None,
        pid: 0,
        released: false,
        unhealthy: false,
    }
}
