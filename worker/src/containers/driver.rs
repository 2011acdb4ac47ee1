//! The driver of all containers: it creates, connects, starts, supervises, stops and removes them.
//!
//! An [`Owner`] supplies the configuration and decides when to stop and restart: the cluster for
//! tasks, the node for the containers of `weft run`.

use std::{path::PathBuf, pin::pin, sync::Arc, time::Duration};

use futures::FutureExt as _;
use weft_model::{
    Rejected, State,
    error::chain,
    object::{HealthState, Holder},
    secret::SecretData,
    spec::ContainerSpec,
};
use weft_worker_runtime::{
    ContainerConfig, ContainerId, Created, DnsSockets, EXIT_NOT_STARTED, Error, Exit, Found,
};

use super::context::Context;
use super::health::{self, Health};
use super::host_paths;
use super::writers::Writer;
use crate::{
    network::desired::key_of, network::drivers::PluginEndpoint, network::reconciler::SandboxConfig,
    usage::Usage,
};

/// How long the kernel may take to apply the networks before the start fails.
const NETWORK_DEADLINE: Duration = Duration::from_secs(10);
/// How long to wait for the removal of the networks, which disappear with the namespace anyway.
const NETWORK_REMOVAL_DEADLINE: Duration = Duration::from_secs(5);
/// Delay between attempts to remove what is left of a container.
pub(crate) const RETRY: Duration = Duration::from_secs(2);

/// The party that asked for a container. Methods are in the order in which the driver calls them.
pub(crate) trait Owner {
    async fn prepare(&mut self) -> Result<Launch, Abort>;

    /// Called when the namespaces exist.
    async fn created(&mut self) -> Result<(), Abort>;

    /// Called when the start has to wait for another container.
    fn waits(&self, _why: &str) {}

    /// Returns `None` if the container has no network namespace of its own.
    fn sandbox(&self, netns: PathBuf, dns_port: Option<u16>) -> Option<SandboxConfig>;

    /// Waits for the addresses, and returns the revision of the node's own state that has them.
    async fn addresses(&mut self) -> Result<u64, Abort> {
        Ok(0)
    }

    fn is_wanted(&mut self) -> bool;

    /// Waits until the request may have changed. Cancel-safe. It must not return because the daemon
    /// shuts down, since the container continues.
    async fn changed(&mut self);

    /// Called when the networks work, before the command starts.
    async fn starting(&mut self) -> Result<(), Abort>;

    /// Decides on a running container: at first, and after each change or health check.
    async fn review(&mut self, health: Option<Health>) -> Verdict;

    /// Whether a change ends the grace period of a stop.
    fn wants_kill(&mut self) -> bool {
        false
    }
}

pub(crate) struct Launch {
    /// `None` runs an existing container again, with its writable layer.
    pub config: Option<ContainerConfig>,
    pub secrets: Vec<SecretData>,
}

pub(crate) enum Verdict {
    Continue,
    Stop {
        grace: Duration,
        kill: bool,
    },
    /// Ends the supervision of a container that is about to be removed.
    Abandon,
}

/// Reason why a start did not complete.
pub(crate) enum Abort {
    Cancelled,
    /// The exit code is 125, 126 or 127, as in Docker.
    Failed {
        exit_code: i32,
        message: String,
    },
}

impl Abort {
    pub fn failed(message: impl ToString) -> Self {
        Self::Failed { exit_code: EXIT_NOT_STARTED, message: message.to_string() }
    }
}

impl From<Error> for Abort {
    fn from(error: Error) -> Self {
        Self::Failed { exit_code: error.exit_code(), message: start_error(&error) }
    }
}

pub(crate) struct ContainerDriver {
    pub context: Arc<Context>,
    pub holder: Holder,
    pub id: ContainerId,
}

impl ContainerDriver {
    /// Starts the container and returns its pid. After an error, the owner must release it.
    pub async fn start(&self, owner: &mut impl Owner) -> Result<i32, Abort> {
        let runtime = &self.context.runtime;
        let Launch { config, secrets } = owner.prepare().await?;
        let mounts = match (&config, runtime.embedded()) {
            (Some(config), _) => config.spec.mounts.clone(),
            (None, Some(embedded)) => embedded.mounts(&self.id)?,
            (None, None) => Vec::new(),
        };
        let labels = config.as_ref().map(|it| it.spec.labels.clone()).unwrap_or_default();
        let volume_drivers = &self.context.volume_drivers;
        while_wanted(owner, volume_drivers.provide_all(&mounts)).await?;
        // The runtime reads these paths under a lock that every list of containers needs.
        for path in Vec::from_iter(host_paths::of(&mounts)) {
            while_wanted(owner, host_paths::answered(path).map(|_error| Ok(()))).await?;
        }
        if let Some(why) = host_paths::absent_disk(&mounts, &self.context.volumes).await {
            return Err(Abort::failed(why));
        }
        let Created { netns, dns, .. } = match config {
            Some(config) => runtime.create(config).await?,
            None => runtime.renew(&self.id).await?,
        };
        owner.created().await?;
        self.await_writers(owner, &Writer::new(&self.id, &mounts, &labels)).await?;
        while_wanted(owner, volume_drivers.mount_all(self.id.as_str(), &mounts)).await?;
        if let Some(sandbox) = owner.sandbox(netns, dns.as_ref().map(|dns| dns.port)) {
            self.connect(sandbox, dns);
            self.wait_connected(owner).await?;
        }
        owner.starting().await?;
        if !owner.is_wanted() {
            return Err(Abort::Cancelled);
        }
        Ok(runtime.start_with(&self.id, &secrets).await?)
    }

    async fn await_writers(&self, owner: &mut impl Owner, own: &Writer) -> Result<(), Abort> {
        let Context { writers, assigned, runtime, .. } = &*self.context;
        let is_stopping =
            |id: &ContainerId| runtime.embedded().is_some_and(|it| it.was_asked_to_stop(id));
        let (mut departures, mut told) = (writers.departures(), false);
        loop {
            let Err(why) = writers.enter(own, &assigned.borrow(), &is_stopping) else {
                return Ok(());
            };
            if !owner.is_wanted() {
                return Err(Abort::Cancelled);
            }
            if !std::mem::replace(&mut told, true) {
                tracing::info!(container = %self.id, why, "the start of the container is delayed");
                owner.waits(&why);
            }
            tokio::select! {
                _ = departures.changed() => {}
                () = owner.changed() => {}
            }
        }
    }

    /// Passes the sandbox to the reconciler, and its sockets to the DNS server.
    fn connect(&self, mut sandbox: SandboxConfig, dns: Option<DnsSockets>) {
        if let Some(dns) = dns {
            self.context.names.add(&key_of(self.holder), dns);
        }
        sandbox.local.way_out = self.context.drivers.way_out(self.holder);
        self.context.reconciler.put(self.holder, sandbox);
    }

    async fn wait_connected(&self, owner: &mut impl Owner) -> Result<(), Abort> {
        let revision = owner.addresses().await?;
        let reconciler = &self.context.reconciler;
        let faults = reconciler.faults.as_ref().filter(|_| matches!(self.holder, Holder::Task(_)));
        let mut applied = pin!(async {
            reconciler.wait_applied(self.holder, revision, NETWORK_DEADLINE).await?;
            if let Some(faults) = faults {
                faults.cover_new_task().await;
            }
            Ok::<(), String>(())
        });
        while owner.is_wanted() {
            tokio::select! {
                done = &mut applied => return done.map_err(|why| Abort::failed(format!("network: {why}"))),
                () = owner.changed() => {}
            }
        }
        Err(Abort::Cancelled)
    }

    /// Gives the sandbox these interfaces of network plugins and no others. `revision` is that of
    /// the node's own state.
    pub async fn join_plugins(
        &self,
        wanted: &[PluginEndpoint],
        revision: u64,
    ) -> Result<(), Rejected> {
        let (drivers, reconciler) = (&self.context.drivers, &self.context.reconciler);
        let Some(netns) = reconciler.netns_of(self.holder) else { return Ok(()) };
        let joined = drivers.sync(self.holder, &netns, wanted).await;
        let way_out = drivers.way_out(self.holder);
        reconciler.set_way_out(self.holder, way_out).await;
        joined?;
        if way_out.is_none() {
            return Ok(());
        }
        let applied = reconciler.wait_applied(self.holder, revision, NETWORK_DEADLINE).await;
        applied.map_err(|why| Rejected::Forbidden {
            what: "failed to connect the container to other networks".to_owned(),
            why,
            hint: "weft doctor".to_owned(),
        })
    }

    /// Takes over a running container from an earlier daemon, which has configured its networks.
    pub async fn adopt(&self, owner: &impl Owner, found: &Found) {
        let sandbox = found.netns().and_then(|netns| owner.sandbox(netns, found.status.dns_port));
        let Some(sandbox) = sandbox else { return };
        let dns = self.context.runtime.dns_sockets(&self.id).await.map_err(|error| chain(&error));
        match dns.map(|dns| self.connect(sandbox, Some(dns))) {
            Ok(()) => self.context.reconciler.resync(),
            Err(error) => {
                tracing::warn!(container = %self.id, error, "failed to serve DNS for the container");
            }
        }
    }

    /// Runs the health checks until the container ends or is stopped. Returns `None` if the owner
    /// abandons it.
    pub async fn supervise(
        &self,
        owner: &mut impl Owner,
        spec: &ContainerSpec,
        initial: HealthState,
    ) -> Option<Result<Exit, Error>> {
        let runtime = &self.context.runtime;
        host_paths::record(&spec.mounts, &self.context.volumes);
        let (mut health, _checks) = health::watch(runtime, &self.id, spec.health.as_ref(), initial);
        let mut exit = runtime.wait(&self.id);
        loop {
            let seen = health.borrow_and_update().clone();
            match owner.review(seen).await {
                Verdict::Continue => {}
                Verdict::Stop { grace, kill } => return Some(self.stop(owner, grace, kill).await),
                Verdict::Abandon => return None,
            }
            tokio::select! {
                exit = &mut exit => return Some(exit),
                // Without a health check there is no sender.
                Ok(()) = health.changed() => {}
                () = owner.changed() => {}
            }
        }
    }

    async fn stop(
        &self,
        owner: &mut impl Owner,
        grace: Duration,
        mut kill: bool,
    ) -> Result<Exit, Error> {
        let runtime = &self.context.runtime;
        let mut stopping = runtime.stop(&self.id, grace);
        loop {
            if kill {
                // It may have ended by itself, which `stop` reports.
                let _ = runtime.kill(&self.id, libc::SIGKILL).await;
            }
            tokio::select! {
                exit = &mut stopping => return exit,
                () = owner.changed() => kill = owner.wants_kill(),
            }
        }
    }

    /// Releases the ports and namespaces, and keeps the writable layer. Returns whether it succeeded.
    pub async fn release(&self) -> bool {
        let released = self.context.runtime.release(&self.id).await;
        match &released {
            Ok(()) => self.release_volumes().await,
            Err(error) => {
                tracing::warn!(container = %self.id, %error, "failed to release the container");
            }
        }
        released.is_ok()
    }

    /// Stops serving DNS, and waits until the kernel has removed the links.
    pub async fn disconnect(&self) {
        self.context.names.remove(&key_of(self.holder));
        self.context.reconciler.remove_sandbox(self.holder, NETWORK_REMOVAL_DEADLINE).await;
        self.context.drivers.leave(self.holder).await;
    }

    /// Removes the container from the runtime, retrying until that succeeds.
    pub async fn remove(&self) {
        self.remove_reporting(|_| ()).await;
    }

    /// Like [`Self::remove`], and passes on the error of each attempt after the first.
    pub async fn remove_reporting(&self, report: impl Fn(String)) {
        let mut is_repeated = false;
        while let Err(error) = self.context.runtime.remove(&self.id).await {
            if std::mem::replace(&mut is_repeated, true) {
                report(chain(&error));
            }
            tracing::warn!(container = %self.id, %error, "failed to remove the container, retrying");
            tokio::time::sleep(RETRY).await;
        }
        self.release_volumes().await;
    }

    async fn release_volumes(&self) {
        self.context.writers.leave(&self.id);
        self.context.volume_drivers.release(self.id.as_str()).await;
    }

    /// Removes those of the anonymous volumes `names` that no other container uses.
    pub async fn remove_volumes(&self, state: Option<&State>, names: Vec<String>) {
        let (context, container) = (&self.context, self.id.as_str());
        if names.is_empty() {
            return;
        }
        let usage = match Usage::collect(&*context.runtime, state).await {
            Ok(usage) => usage,
            Err(error) => {
                return tracing::warn!(container, %error, "failed to remove the container's anonymous volumes");
            }
        };
        let unused = |name: &String| usage.of_volume(name).all(|one| one.container == container);
        let names: Vec<String> = names.into_iter().filter(unused).collect();
        for name in names {
            let (volumes, locked) = (context.volumes.clone(), name.clone());
            // The task can only fail by a panic, which was logged.
            let Ok(volume) = weft_proto::task::spawn_blocking(move || volumes.lock(&locked)).await
            else {
                continue;
            };
            let removed = match volume {
                Ok(Some(volume)) => context.volume_drivers.remove(volume, false).await.map(drop),
                missing => missing.map(drop).map_err(Into::into),
            };
            if let Err(error) = removed {
                tracing::warn!(volume = name, %error, "failed to remove the anonymous volume");
            }
        }
    }
}

/// Waits for volume drivers or file systems, unless the start is cancelled meanwhile.
async fn while_wanted(
    owner: &mut impl Owner,
    calls: impl Future<Output = Result<(), crate::plugins::volumes::Error>>,
) -> Result<(), Abort> {
    let mut calls = pin!(calls);
    loop {
        tokio::select! {
            biased;
            done = &mut calls => return done.map_err(|error| Abort::failed(chain(&error))),
            () = owner.changed() => if !owner.is_wanted() {
                return Err(Abort::Cancelled);
            }
        }
    }
}

/// Returns the error of a start as Docker's users know it.
fn start_error(error: &Error) -> String {
    match error {
        Error::PortInUse { listen, source, .. } => match source.raw_os_error() {
            Some(libc::EADDRINUSE) => {
                format!("Bind for {listen} failed: port is already allocated")
            }
            Some(_) | None => format!("Bind for {listen} failed: {source}"),
        },
        // Later lines of the library's message repeat the first one.
        Error::NotStarted { reason, .. } => {
            format!("cannot start: {}", reason.lines().next().unwrap_or_default())
        }
        other => chain(other),
    }
}
