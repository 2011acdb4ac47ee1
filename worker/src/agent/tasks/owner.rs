//! A task as the owner of its container: it runs once, and reports each step to the managers.

use std::{collections::BTreeSet, path::PathBuf, pin::pin, sync::Arc, time::Duration};

use tokio::sync::watch;
use weft_model::{
    Desired, Task, TaskId, TaskState,
    command::TaskReport,
    object::{HealthState, Holder},
    spec::ContainerSpec,
};
use weft_worker_runtime::{Exit, Found, Image, NetNamespace, Phase, chain, volumes};

use super::{
    make,
    outcome::TaskOutcome,
    primary, secrets, traffic, unhealthy,
    waits::{self, RunTime},
};
use crate::containers::driver::{Abort, ContainerDriver, Launch, Owner, RETRY, Verdict};
use crate::images::{self, Prepared};
use crate::network::desired::{AssignmentIndex, LocalSandbox};
use crate::{
    agent::report::{ReportQueue, task_report},
    containers::context::Context,
    containers::health::Health,
    network::reconciler::SandboxConfig,
};

/// Time for the client of a one-off command to attach.
const CLIENT_WITHIN: Duration = Duration::from_secs(30);
/// Time for the managers to learn that this node can start no task, before they place the next one.
const UNFIT_PAUSE: Duration = Duration::from_secs(3);
const NO_CLIENT: &str = "the client of the command has gone";

type Wanted = watch::Receiver<Option<Arc<Task>>>;

/// Runs a task, and returns when nothing of it is left and it is no longer assigned.
pub(super) async fn run(
    context: Arc<Context>,
    reports: Arc<ReportQueue>,
    id: TaskId,
    mut wanted: Wanted,
    found: Option<Found>,
) {
    let config = found.as_ref().and_then(|found| found.config.as_ref());
    let mut volumes =
        config.map_or_else(Vec::new, |config| volumes::anonymous(&config.spec.mounts));
    let driver = ContainerDriver { context, holder: Holder::Task(id), id: make::container_id(id) };
    let first = wanted.borrow_and_update().clone();
    let is_over = |task: &Task| task.status.state.is_final() && task.released;
    match first {
        Some(task) if is_over(&task) => {
            // Managers that are restored from a backup may not know of the end.
            let next = wanted.wait_for(|it| !it.as_deref().is_some_and(is_over)).await;
            if next.is_ok_and(|it| it.is_some()) {
                let status = &task.status;
                let mut ended = task_report(id, status.state, &status.message);
                (ended.error, ended.exit_code) = (status.error.clone(), status.exit_code);
                report(&reports, TaskReport { released: true, ..ended });
            }
        }
        Some(task) => {
            let mut owner = TaskOwner {
                driver: &driver,
                reports: &reports,
                task: Task::clone(&task),
                wanted: wanted.clone(),
                volumes: &mut volumes,
                prepared: None,
                running: task_report(id, TaskState::Running, "started"),
                is_reported: false,
                is_unready: false,
                role: watch::channel(primary::Role::default()).1,
                needs_client: false,
                stopped: None,
                run_time: None,
            };
            let mut end = owner.run(found).await;
            let embedded = driver.context.runtime.embedded();
            if embedded.is_some_and(|it| it.was_interrupted(&driver.id)) {
                end = end.stopped_for_backup();
            }
            owner.end(end).await;
        }
        None => {
            keep_volumes(id, &mut volumes);
            driver.disconnect().await;
        }
    }
    // The container and its output are kept until the managers remove the task.
    if wanted.wait_for(Option::is_none).await.is_ok() {
        driver.remove().await;
        driver.remove_volumes(None, volumes).await;
        driver.context.health.forget(id);
        reports.forget(id);
    }
}

/// Saves the unnamed volumes of a task that the managers do not know. They remove a task only after its
/// release, so they have lost this one, as by a restore, and nobody has asked to delete its data.
fn keep_volumes(id: TaskId, volumes: &mut Vec<String>) {
    for volume in BTreeSet::from_iter(volumes.drain(..)) {
        tracing::warn!(task = %id.short(), volume, "the managers do not know the task; its unnamed volume stays");
    }
}

struct TaskOwner<'a> {
    driver: &'a ContainerDriver,
    reports: &'a ReportQueue,
    /// Its spec is merged with the image once that is known.
    task: Task,
    wanted: Wanted,
    /// Anonymous volumes, which are removed with the container.
    volumes: &'a mut Vec<String>,
    /// Keeps the image from being removed until the container uses it.
    prepared: Option<Prepared>,
    /// Sent after the first successful health check.
    running: TaskReport,
    is_reported: bool,
    /// Whether the last report says that the readiness check fails.
    is_unready: bool,
    /// Result of the primary check.
    role: watch::Receiver<primary::Role>,
    /// Whether the loss of a one-off command's client is yet to be noticed.
    needs_client: bool,
    /// Result of a task that did not end by itself.
    stopped: Option<TaskOutcome>,
    /// Present from the start of the command until the decision to stop it.
    run_time: Option<RunTime>,
}

impl TaskOwner<'_> {
    async fn run(&mut self, found: Option<Found>) -> TaskOutcome {
        let (driver, runtime) = (self.driver, &self.driver.context.runtime);
        match found {
            Some(found) if found.rebooted => {
                return TaskOutcome::interrupted(self.is_wanted());
            }
            Some(found) => match &found.status.phase {
                Phase::Running => {
                    self.merge_image_of(&found).await;
                    driver.adopt(self, &found).await;
                    return self.supervise(found.status.pid.unwrap_or(0)).await;
                }
                Phase::Exited(exit) => return self.outcome(exit),
                Phase::Failed { reason } => return TaskOutcome::failed(reason),
                Phase::Created | Phase::Starting if self.task.status.state.is_final() => {
                    return TaskOutcome::failed(&self.task.status.error);
                }
                // Partly created: start over with the same addresses.
                Phase::Created | Phase::Starting => {
                    if let Err(error) = runtime.remove(&driver.id).await {
                        return TaskOutcome::failed(chain(&error));
                    }
                }
            },
            None if self.task.status.state > TaskState::Preparing => {
                return TaskOutcome::failed("the container no longer exists");
            }
            None => {}
        }
        match self.start().await {
            Ok(pid) => self.supervise(pid).await,
            Err(Abort::Cancelled) => TaskOutcome::shutdown(),
            Err(Abort::Failed { message, .. }) => {
                if let Some(reason) = self.node_fault() {
                    tokio::time::sleep(UNFIT_PAUSE).await;
                    return TaskOutcome::unfit_node(&reason);
                }
                let exit_code = match runtime.status(&driver.id).await.map(|status| status.phase) {
                    Ok(Phase::Exited(exit)) => Some(exit.code),
                    _ => None,
                };
                TaskOutcome { exit_code, ..TaskOutcome::failed(message) }
            }
        }
    }

    /// Starts the container. One that was prepared with other addresses is created again, because its
    /// hosts file has them.
    async fn start(&mut self) -> Result<i32, Abort> {
        let driver = self.driver;
        loop {
            let started = driver.start(self).await;
            let Some(task) = self.reattached().filter(|_| started.is_err()) else { return started };
            tracing::info!(task = %task.id.short(), "the task takes over the addresses of its slot");
            driver.context.runtime.remove(&driver.id).await?;
            self.task = Task::clone(&task);
        }
    }

    /// Returns the newest assignment of the task, if that has other addresses.
    fn reattached(&self) -> Option<Arc<Task>> {
        self.wanted
            .borrow()
            .clone()
            .filter(|task| task.is_live() && task.attachments != self.task.attachments)
    }

    fn node_fault(&self) -> Option<String> {
        let directories = self.driver.context.runtime.embedded()?.directories();
        directories.into_iter().find_map(crate::host::resources::start_error)
    }

    fn time_limit(&self) -> Option<Duration> {
        self.wanted.borrow().as_ref()?.timeout
    }

    async fn await_client(&mut self) -> Result<(), Abort> {
        let (clients, id) = (&self.driver.context.clients, self.task.id);
        let is_dropped = |task: &Option<Arc<Task>>| task.as_ref().is_none_or(|it| !it.is_live());
        tokio::select! {
            _ = tokio::time::timeout(CLIENT_WITHIN, clients.invite(id)) => {}
            _ = self.wanted.wait_for(is_dropped) => return Err(Abort::Cancelled),
        }
        self.needs_client = true;
        if clients.is_present(id) { Ok(()) } else { Err(Abort::failed(NO_CLIENT)) }
    }

    /// Returns the network namespace of the task that this one shares it with.
    async fn shared_namespace(&self) -> Result<NetNamespace, Abort> {
        let (context, service) = (&self.driver.context, &self.task.container.network_of);
        let assigned = context.assigned.borrow().1.clone();
        let tasks = AssignmentIndex::new(&assigned).tasks.into_values();
        let owners = tasks.filter(|it| {
            it.service_name == *service && it.is_live() && it.status.state >= TaskState::Starting
        });
        let owner = owners.min_by_key(|it| it.meta.created).map(|it| make::container_id(it.id));
        let found =
            context.runtime.list().await?.into_iter().find(|it| Some(&it.id) == owner.as_ref());
        let netns = found.and_then(|it| it.netns()).map(NetNamespace::Join);
        netns.ok_or_else(|| Abort::failed(format!("service {service} does not run on this node")))
    }

    /// Chooses the image below the inherited files, since its name may stand for another one by now.
    async fn inherit_image(&mut self) -> Result<(), Abort> {
        let Some(first) = self.task.inherits.map(make::container_id) else { return Ok(()) };
        tracing::info!(task = %self.task.id.short(), container = %first, "the task inherits the files of a container");
        let configs = self.driver.context.runtime.configs().await?;
        let earlier = configs.into_iter().find(|config| *config.layer_id() == first);
        if let Some(Image::Layers { id, .. }) = earlier.map(|config| config.image) {
            Arc::make_mut(&mut self.task.container).image_id = id;
        }
        Ok(())
    }

    /// Merges the spec with its image, which is pulled if it is missing.
    async fn merge_image(&mut self) -> Result<Prepared, Abort> {
        let (context, reports, task) = (&self.driver.context, self.reports, self.task.clone());
        let failed = |error: images::Error| Abort::failed(chain(&error));
        let progress =
            |text: &str| report(reports, task_report(task.id, TaskState::Preparing, text));
        let prepared = context.images.prepare(&task.container).await;
        if !matches!(prepared, Err(images::Error::NotFound(_))) {
            progress("preparing");
            return prepared.map_err(failed);
        }
        let mut pulling = pin!(context.images.pull_for_task(&task, progress));
        while self.is_wanted() {
            tokio::select! {
                pulled = &mut pulling => {
                    let image_id = pulled.map_err(failed)?.id.to_string();
                    let spec = ContainerSpec { image_id, ..(*task.container).clone() };
                    return context.images.prepare(&spec).await.map_err(failed);
                }
                () = self.changed() => {}
            }
        }
        Err(Abort::Cancelled)
    }

    /// Merges the spec with the image of a container that an earlier daemon created.
    async fn merge_image_of(&mut self, found: &Found) {
        let image = found.config.as_ref().map(|config| &config.image);
        let Some(Image::Layers { id, .. }) = image else { return };
        let spec = ContainerSpec { image_id: id.clone(), ..(*self.task.container).clone() };
        match self.driver.context.images.prepare(&spec).await {
            Ok(prepared) => self.task.container = Arc::new(prepared.spec),
            Err(error) => {
                tracing::warn!(task = %self.task.id, %error, "failed to read the image's health check and stop settings");
            }
        }
    }

    async fn supervise(&mut self, pid: i32) -> TaskOutcome {
        self.running.pid = u32::try_from(pid).unwrap_or(0);
        self.run_time = Some(RunTime::of(&self.task));
        let runtime = &*self.driver.context.runtime;
        tokio::select! {
            () = traffic::wait_listening(runtime, &self.task, pid) => {}
            exit = runtime.wait(&self.driver.id) => {
                return exit.map_or_else(|error| TaskOutcome::failed(chain(&error)), |exit| self.outcome(&exit));
            }
        }
        // A container keeps the health that it had under an earlier daemon until a check says otherwise.
        let initial = match self.task.status.state {
            _ if self.task.status.unready => HealthState::Unhealthy,
            TaskState::Running => HealthState::Healthy,
            _ => HealthState::Starting,
        };
        let spec = Arc::clone(&self.task.container);
        let is_primary = self.task.status.primary_since.is_some();
        let role = watch::Sender::new(primary::Role { is_primary, error: String::new() });
        self.role = role.subscribe();
        let ended = tokio::select! {
            never = primary::watch(self.driver, self.wanted.clone(), role) => match never {},
            ended = self.driver.supervise(self, &spec, initial) => ended,
        };
        match (ended, self.stopped.take()) {
            (Some(Ok(exit)), Some(end)) => TaskOutcome { exit_code: Some(exit.code), ..end },
            (Some(Ok(exit)), None) => self.outcome(&exit),
            (Some(Err(error)), _) => TaskOutcome::failed(chain(&error)),
            (None, _) => TaskOutcome::shutdown(),
        }
    }

    fn outcome(&mut self, exit: &Exit) -> TaskOutcome {
        let memory = Some(self.task.container.limits.memory).filter(|bytes| *bytes > 0);
        let end = TaskOutcome::of(exit, self.is_wanted(), memory);
        let embedded = self.driver.context.runtime.embedded();
        match embedded.is_some_and(|it| it.was_asked_to_stop(&self.driver.id)) {
            true => end.stopped_on_node(),
            false => end,
        }
    }

    /// Returns whether the newest assignment of the task has a property.
    fn is(&self, has: fn(&Task) -> bool) -> bool {
        self.wanted.borrow().as_deref().is_some_and(has)
    }

    /// Takes the traffic from a task that keeps running.
    fn report_unready(&mut self, error: String) {
        let was_unready = std::mem::replace(&mut self.is_unready, true);
        if was_unready && !self.is(|task| task.unconfirmed) {
            return;
        }
        let has_served =
            self.is_reported || self.is(|task| task.status.state == TaskState::Running);
        let state = if has_served { TaskState::Running } else { TaskState::Starting };
        report(
            self.reports,
            TaskReport { state, error, unready: true, primary: false, ..self.running.clone() },
        );
    }

    /// Reports the container's end, releases its networks, and reports the release.
    async fn end(mut self, end: TaskOutcome) {
        let context = &self.driver.context;
        context.clients.forget(self.task.id);
        // The last checks tell why it was stopped.
        if !end.unhealthy {
            context.health.forget(self.task.id);
        }
        if end.exit_code.is_some() {
            context.writers.leave(&self.driver.id);
        }
        let mut ended = task_report(self.task.id, end.state, end.message);
        ended.error = end.error;
        ended.unhealthy = end.unhealthy;
        ended.exit_code = end.exit_code;
        report(self.reports, ended.clone());
        self.driver.disconnect().await;
        while !self.driver.release().await {
            tokio::time::sleep(RETRY).await;
        }
        // Without an exit code, only the saved assignments keep the next daemon from starting the
        // task again, with addresses that are free by then.
        let may_start =
            |task: &Task| task.desired == Desired::Running && !task.status.state.is_final();
        while ended.exit_code.is_none() && self.is(may_start) {
            self.changed().await;
        }
        if self.wanted.borrow().is_none() {
            keep_volumes(self.task.id, self.volumes);
        }
        report(self.reports, TaskReport { released: true, ..ended });
    }
}

impl Owner for TaskOwner<'_> {
    async fn prepare(&mut self) -> Result<Launch, Abort> {
        if !self.is_wanted() {
            return Err(Abort::Cancelled);
        }
        if self.driver.context.runtime.embedded().is_some() {
            // The managers record an error only with a new state.
            let waiting = task_report(self.task.id, TaskState::Accepted, "accepted");
            let tell = |error| report(self.reports, TaskReport { error, ..waiting.clone() });
            let volumes = &self.driver.context.volumes;
            waits::for_paths(&self.task, volumes, &mut self.wanted, tell).await?;
        }
        self.inherit_image().await?;
        let prepared = self.merge_image().await?;
        self.volumes.extend(volumes::anonymous(&prepared.spec.mounts));
        self.task.container = Arc::new(prepared.spec.clone());
        let image = self.prepared.insert(prepared).image.clone();
        let (context, task) = (&self.driver.context, &self.task);
        let secrets = secrets::wait_for(task, context.assigned.clone()).await;
        let secrets = secrets.map_err(Abort::failed)?.ok_or(Abort::Cancelled)?;
        let assigned = context.assigned.borrow().1.clone();
        let known = AssignmentIndex::new(&assigned).endpoints;
        let endpoints: Option<Vec<_>> =
            task.attachments.iter().map(|id| known.get(id).copied()).collect();
        let endpoints = endpoints.ok_or_else(|| {
            Abort::failed("the addresses of the task are missing from the assignments of this node")
        })?;
        let claimed = context.volumes.claim_all(&task.container.mounts, &assigned).await;
        claimed.map_err(|error| Abort::failed(chain(&error)))?;
        let mut config = make::config(task, image, &endpoints, &assigned, &context.host.now());
        if !task.container.network_of.is_empty() {
            config.network = self.shared_namespace().await?;
        }
        Ok(Launch { config: Some(config), secrets })
    }

    async fn created(&mut self) -> Result<(), Abort> {
        self.prepared = None;
        if self.task.container.one_off.is_some() && self.task.container.detached.is_none() {
            self.await_client().await?;
        }
        if self.is(|task| task.held) {
            self.waits("waits for the previous task to end");
        }
        while self.is_wanted() {
            if !self.is(|task| task.held) {
                return if self.reattached().is_some() { Err(Abort::Cancelled) } else { Ok(()) };
            }
            self.changed().await;
        }
        Err(Abort::Cancelled)
    }

    fn waits(&self, why: &str) {
        let waiting = task_report(self.task.id, TaskState::Preparing, why);
        report(self.reports, TaskReport { prepared: true, ..waiting });
    }

    fn sandbox(&self, netns: PathBuf, dns_port: Option<u16>) -> Option<SandboxConfig> {
        let local = LocalSandbox::new(netns, dns_port, self.task.attachments.clone());
        let dns = make::overrides(&self.task);
        (!self.task.container.host_network && self.task.container.network_of.is_empty())
            .then_some(SandboxConfig { local, dns })
    }

    fn is_wanted(&mut self) -> bool {
        let wanted = self.wanted.borrow_and_update();
        wanted.as_ref().is_some_and(|task| task.desired == Desired::Running)
    }

    async fn changed(&mut self) {
        let (clients, id) = (&self.driver.context.clients, self.task.id);
        let limit = waits::for_limit(self.run_time, self.time_limit());
        tokio::select! {
            Ok(()) = self.wanted.changed() => {}
            Some(()) = limit => {}
            Ok(()) = self.role.changed() => {}
            () = clients.left(id), if self.needs_client => self.needs_client = false,
            else => std::future::pending().await,
        }
    }

    async fn starting(&mut self) -> Result<(), Abort> {
        if let Some(why) = traffic::unavailable_port(&self.driver.context.reconciler, &self.task) {
            return Err(Abort::failed(why));
        }
        let endpoints =
            make::plugin_endpoints(&self.task, &self.driver.context.assigned.borrow().1);
        self.driver.join_plugins(&endpoints, 0).await.map_err(Abort::failed)?;
        report(self.reports, task_report(self.task.id, TaskState::Starting, "starting"));
        Ok(())
    }

    async fn review(&mut self, health: Option<Health>) -> Verdict {
        let context = &self.driver.context;
        if let Some(health) = &health {
            context.health.note(self.task.id, health.clone());
        }
        let is_wanted = self.is_wanted();
        let exceeded = self
            .time_limit()
            .filter(|limit| self.run_time.is_some_and(|time| time.left_of(*limit).is_zero()));
        self.stopped = Some(match health {
            _ if !is_wanted => {
                let pid = self.running.pid.cast_signed();
                traffic::drain(&*context.runtime, &mut self.wanted, pid).await;
                weft_worker_runtime::failpoint::hold("task.stop").await;
                TaskOutcome::shutdown()
            }
            _ if exceeded.is_some() => TaskOutcome::failed(format!(
                "task: timeout after {:?}",
                exceeded.unwrap_or_default()
            )),
            _ if self.task.container.one_off.is_some()
                && self.task.container.detached.is_none()
                && !context.clients.is_present(self.task.id) =>
            {
                TaskOutcome::failed(NO_CLIENT)
            }
            Some(Health { state: HealthState::Unhealthy, probes, .. })
                if self.is(|task| task.readiness) =>
            {
                self.report_unready(unhealthy::not_ready(probes.back()));
                return Verdict::Continue;
            }
            Some(Health { state: HealthState::Unhealthy, probes, .. }) => {
                if self.is_reported {
                    // Removes the task from DNS and load balancing.
                    report(self.reports, TaskReport { unhealthy: true, ..self.running.clone() });
                }
                TaskOutcome::unhealthy(unhealthy::reason(probes.back()))
            }
            Some(Health { state: HealthState::Starting, .. }) => return Verdict::Continue,
            Some(Health { state: HealthState::Healthy, .. }) | None => {
                let was_reported = std::mem::replace(&mut self.is_reported, true);
                let was_unready = std::mem::take(&mut self.is_unready);
                let primary::Role { is_primary, error } = self.role.borrow_and_update().clone();
                let has_new_role =
                    is_primary != self.running.primary || error != self.running.error;
                self.running.primary = is_primary;
                self.running.error = error;
                if !was_reported || was_unready || has_new_role || self.is(|task| task.unconfirmed)
                {
                    report(self.reports, self.running.clone());
                }
                return Verdict::Continue;
            }
        });
        self.run_time = None;
        Verdict::Stop { grace: self.task.container.stop_grace, kill: false }
    }
}

fn report(reports: &ReportQueue, report: TaskReport) {
    tracing::info!(task = %report.task.short(), state = %report.state, error = report.error, "task changed state");
    reports.note(report);
}
