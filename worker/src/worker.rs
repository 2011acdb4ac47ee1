//! The complete worker. Stopping it leaves containers and kernel objects unchanged.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::{sync::watch, task::JoinSet};
use weft_dns::{RemoteNameFilter, Server, Synced, Zones};
use weft_model::{Assignments, object::NodeDescription};
use weft_overlay::Reconciler;
use weft_proto::convert::status::COPY_HINT;
use weft_proto::tls::LiveIdentity;

use crate::{
    attach::{
        self, AttachmentBackend, AttachmentManager, AttachmentStore, AttachmentStoreError,
        LiveBackend,
    },
    cache::Cache,
    container::{self, Embedded, EmbeddedConfig, Holders, Runtime},
    health::HealthBook,
    images::{self, Images},
    local::{self, Defaults, Local},
    reconciler::{Assigned, DataplaneReconciler, HostKernel, LiveKernel, ReconcileStatus, Source},
    report::ReportBook,
    resolv_conf::HostResolver,
    run_key::RunKey,
    session::{Dial, Session, SessionStatus, grpc::GrpcDial},
    tasks::{self, Context},
    tunnel::{Choice, KeyError, KeyStore, Links, NoWireguard, WireguardConfig},
    volumes::Volumes,
};

/// How long the removal of all cluster objects may take when the node leaves its cluster.
const LEAVE_DEADLINE: Duration = Duration::from_secs(60);

/// Interval at which the remaining objects are checked while the node leaves.
const LEAVE_POLL: Duration = Duration::from_millis(50);

/// Configuration of a worker.
#[derive(Clone, Debug)]
pub struct Config {
    /// State directory, kept across reboots.
    pub state_dir: PathBuf,
    /// Run directory, lost on reboot.
    pub run_dir: PathBuf,
    /// Defaults for new networks and containers of this node.
    pub defaults: Defaults,
    pub containers: container::Defaults,
    /// Settings for encrypted links.
    pub wireguard: WireguardConfig,
    /// How image registries are reached.
    pub registries: images::Settings,
    /// Use of the disk, in percent, above which unused images are removed.
    pub image_gc_threshold: u8,
    /// Whether the node is a manager with autolock, see [`Worker::encrypt`].
    pub encrypt: bool,
}

/// Error of a worker's start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("failed to start the container runtime")]
    Runtime(#[from] container::Error),
    #[error("failed to read the attachments")]
    AttachmentStore(#[from] AttachmentStoreError),
    #[error("failed to start the DNS server")]
    Names(#[source] std::io::Error),
    #[error("failed to save the key of the encrypted files")]
    RunKey(#[source] std::io::Error),
    #[error("failed to open the image store")]
    Images(#[from] images::Error),
    #[error("failed to start the local engine")]
    Local(#[from] local::StartError),
    #[error(transparent)]
    Wireguard(#[from] NoWireguard),
    #[error("failed to read the keys of the encrypted links")]
    Keys(#[from] KeyError),
    #[error("failed to start the data plane")]
    DataPlane(#[from] weft_overlay::ReconcilerError),
}

/// Configuration of a worker in a cluster.
pub struct Membership {
    pub identity: LiveIdentity,
    /// Description of the node.
    pub description: watch::Receiver<NodeDescription>,
    /// Incarnation of the Raft store, on a manager.
    pub raft_incarnation: watch::Receiver<Option<String>>,
    /// Known managers.
    pub managers: Vec<SocketAddr>,
    /// Random ID of each start of the daemon.
    pub boot: String,
    /// Seed for the order of managers and the delays.
    pub seed: [u8; 32],
}

/// The worker. Dropping it ends its tasks, but leaves containers, links and DNS sockets unchanged.
pub struct Worker {
    context: Arc<Context>,
    state_dir: PathBuf,
    run_key: RunKey,
    cache: Cache,
    assigned: watch::Sender<Assigned>,
    contact: watch::Sender<SessionStatus>,
    keeper: Arc<AttachmentManager>,
    local: Option<Arc<Local>>,
    keys: Arc<KeyStore>,
    links: Option<Links>,
    lost: Vec<PathBuf>,
    running: tokio::sync::Mutex<JoinSet<()>>,
    session: tokio::sync::Mutex<JoinSet<()>>,
}

impl Worker {
    /// Starts in the calling thread's network namespace, and adopts the containers of an earlier
    /// run.
    ///
    /// # Errors
    /// If a part of the worker cannot start.
    pub async fn start(config: &Config) -> Result<Self, StartError> {
        let mut runtime = EmbeddedConfig::new(&config.run_dir, &config.state_dir);
        runtime.defaults = config.containers.clone();
        let runtime: Arc<dyn Runtime> = Arc::new(Embedded::new(runtime)?);
        let holders = Holders::new(&config.run_dir, &config.state_dir)?;
        let port_holders = holders.clone();
        let backend = |contact| -> Arc<dyn AttachmentBackend> {
            LiveBackend::new(&config.run_dir, holders, contact)
        };
        let own = local::Opened::open(&config.state_dir, config.defaults.clone())?;
        let choice = choose(config.wireguard, config.run_dir.clone()).await?;
        let kernel = LiveKernel::open(&config.run_dir, port_holders)?;
        let run_key = RunKey::open(&config.run_dir, config.encrypt).map_err(StartError::RunKey)?;
        let carrier = Carrier { choice, kernel: Some(kernel.reconciler()), run_key };
        Volumes::new(&config.state_dir).remove_leftovers();
        let images = Images::open(&config.state_dir, config.registries.clone())?;
        let state_dir = &config.state_dir;
        let mut worker =
            Self::start_with(state_dir, runtime, kernel, backend, Some(own), carrier, images)
                .await?;
        let housekeeping = images::Housekeeping {
            context: Arc::clone(&worker.context),
            local: worker.local(),
            gc_threshold: config.image_gc_threshold,
        };
        worker.running.get_mut().spawn(housekeeping.run());
        Ok(worker)
    }

    /// Starts with the given runtime and kernel, and adopts the containers of an earlier run.
    /// `backend` provides the external namespaces.
    ///
    /// # Errors
    /// If the runtime cannot list its containers.
    pub async fn start_on(
        state_dir: &Path,
        runtime: Arc<dyn Runtime>,
        kernel: impl HostKernel,
        backend: Arc<dyn AttachmentBackend>,
    ) -> Result<Self, StartError> {
        let carrier = Carrier::in_memory();
        let images = Images::open(state_dir, images::Settings::default())?;
        Self::start_with(state_dir, runtime, kernel, |_| backend, None, carrier, images).await
    }

    /// Like [`Self::start_on`], with networks and containers of the node itself.
    ///
    /// # Errors
    /// Also if the node's state cannot be read.
    pub async fn start_local_on(
        state_dir: &Path,
        runtime: Arc<dyn Runtime>,
        kernel: impl HostKernel,
        backend: Arc<dyn AttachmentBackend>,
        defaults: Defaults,
    ) -> Result<Self, StartError> {
        let own = local::Opened::open(state_dir, defaults)?;
        let carrier = Carrier::in_memory();
        let images = Images::open(state_dir, images::Settings::default())?;
        Self::start_with(state_dir, runtime, kernel, |_| backend, Some(own), carrier, images).await
    }

    async fn start_with(
        state_dir: &Path,
        runtime: Arc<dyn Runtime>,
        kernel: impl HostKernel,
        backend: impl FnOnce(watch::Receiver<SessionStatus>) -> Arc<dyn AttachmentBackend>,
        mut own: Option<local::Opened>,
        carrier: Carrier,
        images: Images,
    ) -> Result<Self, StartError> {
        let found = runtime.list().await?;
        if let Some(own) = &mut own {
            own.configure(&found)?;
        }
        let (own_leftovers, unknown_own, found) = match &own {
            Some(own) => own.sort_found(found),
            None => (local::Leftovers::new(), Vec::new(), found),
        };
        // A container is in the log before the runtime creates it and until its files are removed.
        // One that is missing from the log was therefore lost with a part of it.
        let containers = container::containers(state_dir);
        let lost: Vec<_> =
            unknown_own.iter().map(|found| containers.join(found.id.as_str())).collect();
        for files in &lost {
            tracing::error!(files = %files.display(), "container is missing from the log, keeping its files");
        }
        let (leftovers, unknown) = tasks::sort_found(found);
        for leftover in unknown {
            if let Err(error) = runtime.remove(&leftover.id).await {
                tracing::warn!(container = %leftover.id, %error, "failed to remove a leftover container");
            }
        }
        let Carrier { choice, kernel: engine, run_key } = carrier;
        let cache = Cache::new(state_dir, run_key.cipher());
        let kept = match cache.load() {
            Some(assignments) => (Source::Kept, Arc::new(assignments)),
            None => (Source::None, Arc::new(Assignments::default())),
        };
        let keys = Arc::new(KeyStore::open(state_dir, run_key.cipher(), choice)?);
        let (assigned, told) = watch::channel(kept);
        let zones = Zones::new([], RemoteNameFilter::default(), Synced::NotYet);
        let names = Arc::new(Server::start(zones).map_err(StartError::Names)?);
        let host = Arc::new(HostResolver::default());
        let mut adopted = tasks::adopted(&leftovers, &told.borrow().1);
        let store = AttachmentStore::open(state_dir)?;
        let contact = watch::Sender::<SessionStatus>::default();
        let backend = backend(contact.subscribe());
        adopted.extend(attach::adopted(&store, &*backend).await);
        adopted.extend(own.iter().flat_map(|own| own.adopted(&own_leftovers)));
        let of_own = own.as_ref().map(local::Opened::own);
        let resolver = (Arc::clone(&names), host.watch());
        let reconciler =
            DataplaneReconciler::start(kernel, told.clone(), of_own, keys.end(), resolver, adopted);
        let reports = Arc::new(ReportBook::default());
        let health = Arc::default();
        let context = Arc::new(Context {
            runtime,
            reconciler,
            names,
            host,
            images: Arc::new(images),
            volumes: Volumes::new(state_dir),
            reports,
            health,
            assigned: told.clone(),
        });
        let local = own.map(|own| own.into_local(Arc::clone(&context), Arc::clone(&backend)));
        let keeper = AttachmentManager::new(store, backend, &context, local.clone());
        let mut running = JoinSet::new();
        let host = Arc::clone(&context.host);
        running.spawn(async move { host.follow().await });
        if let Some(local) = &local {
            running.spawn(Arc::clone(local).run(own_leftovers));
            running.spawn(Arc::clone(local).apply_pending());
        }
        running.spawn(Arc::clone(&keys).follow(told.clone(), context.reconciler.status()));
        running.spawn(Arc::clone(&keys).follow_nat(contact.subscribe()));
        let links = |kernel| Links { kernel, end: keys.end(), assigned: told.clone() };
        let links = engine.map(links);
        running.spawn(tasks::run(Arc::clone(&context), told, leftovers));
        running.spawn(Arc::clone(&keeper).run());
        Ok(Self {
            context,
            state_dir: state_dir.to_owned(),
            run_key,
            cache,
            assigned,
            contact,
            keeper,
            local,
            keys,
            links,
            lost,
            running: running.into(),
            session: JoinSet::new().into(),
        })
    }

    /// Returns the images of this node.
    pub fn images(&self) -> Arc<Images> {
        Arc::clone(&self.context.images)
    }

    /// Returns the files of containers that are missing from this node's log.
    pub fn lost(&self) -> Vec<PathBuf> {
        self.lost.iter().filter(|files| files.exists()).cloned().collect()
    }

    /// Opens a session with the managers and keeps it open.
    pub async fn join(&self, membership: Membership) {
        let dial = GrpcDial::new(membership.identity.clone());
        self.keeper.show(Some(membership.identity.clone()));
        let cluster = images::Cluster::new(membership.identity.clone(), self.contact());
        self.context.images.set_cluster(Some(cluster));
        self.join_by(dial, membership).await;
    }

    /// Like [`Self::join`], with another connection type.
    pub async fn join_by(&self, dial: impl Dial, membership: Membership) {
        self.contact.send_modify(|contact| contact.managers = membership.managers.clone());
        let kept = self.assigned.borrow().1.clone();
        self.keys.begin(&kept);
        let session = Session {
            dial,
            description: membership.description,
            raft_incarnation: membership.raft_incarnation,
            boot: membership.boot,
            reports: Arc::clone(&self.context.reports),
            end: self.keys.end(),
            reconcile_status: self.context.reconciler.status(),
            assigned: self.assigned.clone(),
            cache: self.cache.clone(),
            contact: self.contact.clone(),
            seed: membership.seed,
        };
        let mut sessions = self.session.lock().await;
        sessions.shutdown().await;
        sessions.spawn(session.run());
    }

    /// Ends the session and removes everything that belongs to the cluster: containers, links, DNS
    /// names.
    pub async fn leave(&self) {
        self.session.lock().await.shutdown().await;
        if !self.clear().await {
            tracing::error!("failed to remove all objects of the cluster");
        }
        self.cache.erase();
        self.keys.erase();
        self.assigned.send_replace((Source::Alone, Arc::new(Assignments::default())));
        self.contact.send_replace(SessionStatus::default());
        self.keeper.show(None);
        self.context.images.set_cluster(None);
    }

    /// Enables or disables encryption of the files for the daemon's next start. A manager with
    /// autolock must not store them unencrypted.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn encrypt(&self, wanted: bool) -> std::io::Result<()> {
        if self.run_key.encrypts() != wanted {
            self.run_key.set(wanted)?;
            self.cache.encrypt()?;
            self.keys.encrypt()?;
            self.run_key.settle();
        }
        Ok(())
    }

    /// Sets whether this node is a locked manager. Its containers keep running.
    pub fn set_locked(&self, locked: bool) {
        self.contact.send_modify(|contact| contact.locked = locked);
    }

    /// Records that a manager reported outside of a session that this node is not a member.
    pub fn was_removed(&self) {
        self.contact.send_modify(|contact| contact.removed = true);
    }

    /// Adds addresses at which to look for managers.
    pub fn follow(&self, managers: Vec<SocketAddr>) {
        self.contact.send_if_modified(|contact| {
            let new: Vec<_> = managers
                .into_iter()
                .filter(|manager| !contact.managers.contains(manager))
                .collect();
            let changed = !new.is_empty();
            contact.managers.extend(new);
            changed
        });
    }

    /// Updates the address of this node's own manager.
    pub fn manager_moved(&self, former: SocketAddr, address: SocketAddr) {
        self.contact.send_modify(|contact| {
            let own = contact.managers.iter_mut().filter(|manager| **manager == former);
            own.for_each(|manager| *manager = address);
        });
    }

    /// Records that another host uses this node's identity.
    pub fn is_a_copy(&self, reason: &str) {
        self.contact.send_if_modified(|contact| {
            let news = !contact.copy;
            if news {
                tracing::error!(
                    reason,
                    hint = COPY_HINT,
                    "this host has a copy of another node's state directory"
                );
                (contact.copy, contact.error) = (true, reason.to_owned());
            }
            news
        });
    }

    /// Removes everything that belongs to the cluster. Returns whether nothing is left.
    pub async fn clear(&self) -> bool {
        // Empty assignments from the managers mean that everything is removed.
        self.assigned.send_replace((Source::Managers, Arc::new(Assignments::default())));
        let mut reconcile_status = self.context.reconciler.status();
        let empty = async {
            loop {
                match self.tasks_left().await {
                    Ok(0) => break,
                    Ok(_) => {}
                    Err(error) => tracing::warn!(%error, "failed to list the containers"),
                }
                tokio::time::sleep(LEAVE_POLL).await;
            }
            // The current reconciliation may have started before the last container was removed.
            for _ in 0..2 {
                let rounds = reconcile_status.borrow_and_update().rounds;
                self.context.reconciler.resync();
                if reconcile_status
                    .wait_for(|reconcile_status| reconcile_status.rounds > rounds)
                    .await
                    .is_err()
                {
                    return;
                }
            }
            self.keeper.empty().await;
        };
        let cleared = tokio::time::timeout(LEAVE_DEADLINE, empty).await.is_ok();
        if cleared {
            self.cache.erase();
        }
        cleared
    }

    /// Returns the number of task containers in the runtime.
    async fn tasks_left(&self) -> Result<usize, container::Error> {
        let found = self.context.runtime.list().await?;
        let state = self.local.as_ref().map(|local| local.state());
        let own = |found: &&container::Found| {
            let id = found.id.as_str().parse().ok();
            local::is_ours(found)
                || id.zip(state.as_ref()).is_some_and(|(id, state)| state.container(id).is_some())
        };
        Ok(found.iter().filter(|found| !own(found)).count())
    }

    /// Removes what is left of a cluster on a node that is in none, since an earlier leave may have
    /// been interrupted.
    pub async fn leave_leftovers(&self) {
        let kept = self.assigned.borrow().0 == Source::Kept;
        let containers = self.tasks_left().await.is_ok_and(|left| left > 0);
        let attached = self.keeper.holds_any();
        if kept || containers || attached {
            self.leave().await;
        } else {
            self.keys.erase();
            self.assigned.send_replace((Source::Alone, Arc::new(Assignments::default())));
        }
    }

    /// Subscribes to the status of the session.
    pub fn contact(&self) -> watch::Receiver<SessionStatus> {
        self.contact.subscribe()
    }

    /// Subscribes to the status of the data plane.
    pub fn standing(&self) -> watch::Receiver<ReconcileStatus> {
        self.context.reconciler.status()
    }

    /// Subscribes to the assignments.
    pub fn assigned(&self) -> watch::Receiver<Assigned> {
        self.assigned.subscribe()
    }

    /// Returns the container runtime.
    pub fn runtime(&self) -> Arc<dyn Runtime> {
        Arc::clone(&self.context.runtime)
    }

    /// Returns the DNS server for containers.
    pub fn names(&self) -> Arc<Server> {
        Arc::clone(&self.context.names)
    }

    /// Returns the manager of external namespaces.
    pub fn keeper(&self) -> Arc<AttachmentManager> {
        Arc::clone(&self.keeper)
    }

    /// Returns the engine for the node's own containers and networks.
    pub fn local(&self) -> Option<Arc<Local>> {
        self.local.clone()
    }

    /// Returns the health of the tasks' containers.
    pub fn health(&self) -> Arc<HealthBook> {
        Arc::clone(&self.context.health)
    }

    /// Returns the WireGuard implementation.
    pub fn carrier(&self) -> Choice {
        self.keys.end().borrow().choice.clone()
    }

    /// Returns the source of the encrypted links' status; `None` in simulations.
    pub fn links(&self) -> Option<Links> {
        self.links.clone()
    }

    /// Returns the state directory.
    pub fn state_dir(&self) -> &Path {
        &self.state_dir
    }

    /// Ends all loops in order, before the process exits. The kernel is not changed.
    pub async fn shutdown(&self) {
        self.session.lock().await.shutdown().await;
        self.running.lock().await.shutdown().await;
        self.context.images.sync().await;
    }
}

/// WireGuard implementation, and the encryption of its keys on disk.
struct Carrier {
    choice: Choice,
    /// Source of the links' status.
    kernel: Option<Arc<Reconciler>>,
    run_key: RunKey,
}

impl Carrier {
    fn in_memory() -> Self {
        Self { choice: Choice::in_memory(), kernel: None, run_key: RunKey::default() }
    }
}

async fn choose(config: WireguardConfig, run_dir: PathBuf) -> Result<Choice, StartError> {
    let chosen = move || Choice::new(config).map(|choice| choice.keeping_lanes(&run_dir));
    let chosen = tokio::task::spawn_blocking(chosen).await;
    // The task can only fail by a panic, which is propagated.
    let choice = chosen.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?;
    tracing::info!(
        engine = choice.engine.word(),
        reason = choice.reason,
        lanes = choice.lanes,
        "selected the WireGuard implementation"
    );
    Ok(choice)
}
