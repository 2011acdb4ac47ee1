//! The running node: always a worker, optionally a manager, with or without a cluster.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::Context as _;
use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::{
    net::TcpListener,
    sync::{Mutex, oneshot, watch},
    task::JoinSet,
    time::Instant,
};
use weft_manager::manager::{Manager, ManagerConfig, ManagerSlot};
use weft_model::{object::NodeDescription, spec::Role};
use weft_proto::{
    convert::status::LOCKED,
    tls::{Identity, LiveIdentity},
    v1::LeaveClusterRequest,
};
use weft_worker::{Config, Worker, facts, worker::Membership};

use super::{
    Settings, addresses, autolock,
    listen::PendingAddresses,
    membership::{Member, MembershipStore, StoredMember},
    moved, removed, renewal, roles, roots,
    serve::{self, ClusterListener},
};

/// Minimum interval between updates of the host's routes and resolvers.
const FACTS_EVERY: Duration = Duration::from_secs(15);
/// Updates take at most 1/100 of the time, because routers have many routes.
const FACTS_SHARE: u32 = 100;

pub struct Node {
    settings: Settings,
    /// The settings as of the last SIGHUP, of which labels and container defaults are in effect.
    pub(super) reloaded: ArcSwap<Settings>,
    /// See [`facts::machine`].
    machine: String,
    membership: MembershipStore,
    worker: Arc<Worker>,
    waiting: PendingAddresses,
    slot: ManagerSlot,
    managers: watch::Sender<Option<Manager>>,
    joined: watch::Sender<Option<Arc<Joined>>>,
    /// Held while the node joins or leaves a cluster or changes its role.
    pub(super) changing: Mutex<()>,
    /// Held while the worker's files are encrypted, which calls and a background task both do.
    pub(super) encrypting: Mutex<()>,
    stopping: AtomicBool,
    /// Whether this is a manager with locked files: a member that has not joined yet.
    locked: AtomicBool,
}

/// State of a node in a cluster.
pub struct Joined {
    member: watch::Sender<Member>,
    /// Current certificate.
    pub identity: LiveIdentity,
    /// Random ID of this run.
    boot: String,
    description: watch::Sender<NodeDescription>,
    incarnation: watch::Sender<Option<String>>,
    listening: ClusterListener,
    tasks: Mutex<JoinSet<()>>,
}

impl Joined {
    /// Returns the stored membership.
    pub fn member(&self) -> Member {
        self.member.borrow().clone()
    }

    /// Stops reporting the Raft store to the managers.
    pub fn withdraw_store(&self) {
        self.incarnation.send_replace(None);
    }

    /// Closes connections authenticated with certificates of a replaced root.
    pub fn end_former_connections(&self) {
        self.listening.close_connections(|info| self.identity.is_former_root(&info.signer.root));
    }

    /// Builds the request that confirms that no cluster data is left on this host.
    pub fn leave_request(&self, force: bool) -> LeaveClusterRequest {
        let machine = self.description.borrow().machine.clone();
        LeaveClusterRequest { force, boot_id: self.boot.clone(), machine }
    }
}

impl Node {
    /// Starts the worker, adopts the containers and networks of a previous run, and rejoins the
    /// cluster if the node is a member.
    ///
    /// # Errors
    /// If a component cannot start.
    pub async fn start(settings: Settings, waiting: PendingAddresses) -> anyhow::Result<Arc<Self>> {
        let membership = MembershipStore::new(&settings.state_dir);
        let found = membership
            .load(autolock::handed_over())
            .context("failed to read the cluster membership")?;
        let config = Config {
            state_dir: settings.state_dir.clone(),
            run_dir: settings.run_dir.clone(),
            defaults: settings.defaults(),
            containers: settings.containers.clone(),
            wireguard: settings.wireguard,
            registries: settings.registries.clone(),
            image_gc_threshold: settings.image_gc_threshold,
            encrypt: matches!(found, Some(StoredMember::Locked(_)))
                || membership.data_keys().unlock().is_some(),
        };
        let worker = Arc::new(Worker::start(&config).await.map_err(chain)?);
        let node = Arc::new(Self {
            reloaded: ArcSwap::from_pointee(settings.clone()),
            settings,
            machine: facts::machine(),
            membership,
            worker,
            waiting,
            slot: Arc::new(ArcSwapOption::empty()),
            managers: watch::Sender::new(None),
            joined: watch::Sender::new(None),
            changing: Mutex::new(()),
            encrypting: Mutex::new(()),
            stopping: AtomicBool::new(false),
            locked: AtomicBool::new(false),
        });
        match found {
            Some(StoredMember::Open(member, identity)) => node.resume(member, identity).await?,
            Some(StoredMember::Locked(member)) => {
                tracing::warn!(node = %member.node, "{LOCKED}");
                node.set_locked(true);
            }
            None => {
                node.membership.clear().context("failed to remove leftover cluster state")?;
                node.worker.leave_leftovers().await;
            }
        }
        Ok(node)
    }

    /// Rejoins the cluster that the node is a member of.
    pub(super) async fn resume(
        self: &Arc<Self>,
        member: Member,
        identity: Identity,
    ) -> anyhow::Result<()> {
        let waiting = self.waiting.clone();
        let address = addresses::bound(member.listen, self.settings.listen);
        let listener = async move { waiting.bind("--listen-addr", address).await };
        let identity = LiveIdentity::new(identity);
        let manager = match member.role {
            Role::Manager => Some(self.open_manager(&member, &identity).await?),
            Role::Worker => None,
        };
        if let Some(manager) = &manager {
            renewal::renew_expired(&self.membership, manager, &identity);
        }
        self.enter(member, identity, listener, manager).await.map_err(chain)
    }

    /// Returns the address of the cluster port.
    pub(super) fn listen_address(&self) -> SocketAddr {
        let asked = self.joined().and_then(|joined| joined.member.borrow().listen);
        addresses::bound(asked, self.settings.listen)
    }

    /// Opens the Raft store of an existing manager.
    pub(super) async fn open_manager(
        &self,
        member: &Member,
        identity: &LiveIdentity,
    ) -> anyhow::Result<Manager> {
        Manager::open(self.manager_config(member, identity)).await.map_err(chain)
    }

    pub(super) fn manager_config(&self, member: &Member, identity: &LiveIdentity) -> ManagerConfig {
        let mut config = ManagerConfig::new(
            self.membership.raft(),
            member.node,
            member.number,
            member.cluster,
            member.address,
            identity.clone(),
        );
        config.cipher = self.membership.cipher();
        config
    }

    /// Starts all tasks of a member. The cluster port opens when `listener` is bound.
    pub(super) async fn enter(
        self: &Arc<Self>,
        member: Member,
        identity: LiveIdentity,
        listener: impl Future<Output = TcpListener> + Send + 'static,
        manager: Option<Manager>,
    ) -> Result<(), facts::FactError> {
        let description = self.description(member.address, member.data_path, Some(&identity))?;
        // Calls wait until the node has joined.
        let (ready, entered) = oneshot::channel::<()>();
        let listener = async move {
            let listener = listener.await;
            // If the sender is dropped, the node did not join, and the port is closed.
            let _ = entered.await;
            listener
        };
        let listening = serve::tcp(self, listener, &identity);
        let boot = format!("{:032x}", rand::random::<u128>());
        let joined = Arc::new(Joined {
            member: watch::Sender::new(member.clone()),
            identity: identity.clone(),
            boot: boot.clone(),
            description: watch::Sender::new(description),
            incarnation: watch::Sender::new(None),
            listening,
            tasks: JoinSet::new().into(),
        });
        self.joined.send_replace(Some(Arc::clone(&joined)));
        self.set_manager(manager);
        let _ = ready.send(());
        self.worker
            .join(Membership {
                identity,
                description: joined.description.subscribe(),
                raft_incarnation: joined.incarnation.subscribe(),
                managers: member.managers,
                boot,
                seed: rand::random(),
            })
            .await;
        let mut tasks = joined.tasks.lock().await;
        tasks.spawn(renewal::run(Arc::clone(self), Arc::clone(&joined)));
        tasks.spawn(roles::run(Arc::downgrade(self)));
        tasks.spawn(removed::run(Arc::downgrade(self), Arc::clone(&joined)));
        tasks.spawn(refresh_facts(Arc::downgrade(self), Arc::clone(&joined)));
        tasks.spawn(moved::run(Arc::downgrade(self), Arc::clone(&joined)));
        tasks.spawn(roots::run(Arc::downgrade(self), Arc::clone(&joined)));
        tasks.spawn(autolock::run(Arc::downgrade(self), Arc::clone(&joined)));
        Ok(())
    }

    /// Sets or clears the manager for the services and the session.
    pub(super) fn set_manager(&self, manager: Option<Manager>) {
        let incarnation = manager.as_ref().map(Manager::raft_incarnation);
        self.slot.store(manager.clone().map(Arc::new));
        self.managers.send_replace(manager);
        if let Some(joined) = self.joined() {
            joined.incarnation.send_if_modified(|present| {
                let changed = *present != incarnation;
                *present = incarnation;
                changed
            });
        }
    }

    /// Stops everything that belongs to the cluster membership. The caller handles files and
    /// containers.
    pub(super) async fn exit(&self) {
        let Some(joined) = self.joined.send_replace(None) else { return };
        joined.tasks.lock().await.abort_all();
        joined.listening.stop().await;
        let manager = self.managers.send_replace(None);
        self.slot.store(None);
        if let Some(manager) = manager {
            manager.shutdown().await;
        }
    }

    /// Updates and saves the membership.
    pub(super) fn update_member(
        &self,
        joined: &Joined,
        change: impl FnOnce(&mut Member),
    ) -> std::io::Result<()> {
        let mut next = joined.member();
        change(&mut next);
        if next != joined.member() {
            self.membership.save(&next)?;
            joined.member.send_replace(next);
        }
        Ok(())
    }

    /// Describes this node for the managers; a joining node has no certificate yet.
    pub(super) fn description(
        &self,
        address: SocketAddr,
        data_path: IpAddr,
        identity: Option<&LiveIdentity>,
    ) -> Result<NodeDescription, facts::FactError> {
        let facts = facts::read()?;
        let root = |of: fn(&Identity) -> &str| {
            identity.map(|live| of(&live.current()).to_owned()).unwrap_or_default()
        };
        Ok(NodeDescription {
            hostname: self.hostname(&facts),
            address,
            data_path,
            os: std::env::consts::OS.to_owned(),
            architecture: std::env::consts::ARCH.to_owned(),
            engine_version: env!("CARGO_PKG_VERSION").to_owned(),
            nano_cpus: facts.nano_cpus,
            memory: facts.memory,
            used_prefixes: facts.used_prefixes,
            certificate_expires: identity.map(renewal::expires),
            no_ipv6: !facts::has_ipv6(),
            machine: self.machine.clone(),
            certificate_root: root(Identity::certificate_root),
            trusted_root: root(Identity::trusted_root),
            unavailable_ports: self.worker.unavailable_ports(),
        })
    }

    /// Updates the node's description, and notifies the managers if it has changed.
    pub(super) async fn refresh_description(self: &Arc<Self>, joined: &Arc<Joined>) {
        let (node, own) = (Arc::clone(self), Arc::clone(joined));
        let read = tokio::task::spawn_blocking(move || {
            let member = own.member();
            node.description(member.address, member.data_path, Some(&own.identity))
        });
        match read.await {
            Ok(Ok(next)) => {
                joined.description.send_if_modified(|present| {
                    let changed = *present != next;
                    *present = next;
                    changed
                });
            }
            Ok(Err(error)) => tracing::warn!(%error, "failed to read the routes of this host"),
            Err(error) => tracing::error!(%error, "failed to read system information"),
        }
    }

    /// Returns the configured node name, or the hostname.
    pub fn hostname(&self, facts: &facts::Facts) -> String {
        self.settings.node_name.clone().unwrap_or_else(|| facts.hostname.clone())
    }

    /// Waits until the Raft store fails; returns the reason.
    pub async fn fatal(&self) -> String {
        let mut managers = self.managers.subscribe();
        loop {
            let manager = managers.borrow_and_update().clone();
            let fatal = async {
                match &manager {
                    Some(manager) => manager.fatal().await.to_string(),
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                why = fatal => return why,
                changed = managers.changed() => if changed.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        }
    }

    /// Stops all tasks and closes the files, without changes to the kernel or containers.
    pub async fn shutdown(&self) {
        // Clients on the unix socket are still connected and must not be told that there is no
        // cluster.
        self.stopping.store(true, Ordering::Relaxed);
        self.exit().await;
        self.worker.shutdown().await;
    }

    /// Returns whether the daemon is shutting down.
    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Returns whether the node is a manager with locked files.
    pub(super) fn is_locked(&self) -> bool {
        self.locked.load(Ordering::Relaxed)
    }

    pub(super) fn set_locked(&self, locked: bool) {
        self.locked.store(locked, Ordering::Relaxed);
        self.worker.set_locked(locked);
    }

    /// Watches the role of the node.
    pub(super) fn watch_managers(&self) -> watch::Receiver<Option<Manager>> {
        self.managers.subscribe()
    }

    /// Watches the cluster membership of the node.
    pub(super) fn watch_joined(&self) -> watch::Receiver<Option<Arc<Joined>>> {
        self.joined.subscribe()
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the addresses that cannot be bound yet.
    pub(super) fn waiting(&self) -> &PendingAddresses {
        &self.waiting
    }

    /// Returns the membership storage.
    pub(super) fn membership(&self) -> &MembershipStore {
        &self.membership
    }

    pub fn worker(&self) -> &Arc<Worker> {
        &self.worker
    }

    /// Returns the manager slot, shared with the services.
    pub fn slot(&self) -> &ManagerSlot {
        &self.slot
    }

    /// Returns the manager, if the node is one.
    pub fn manager(&self) -> Option<Arc<Manager>> {
        self.slot.load_full()
    }

    /// Returns the cluster state, if the node is a member.
    pub fn joined(&self) -> Option<Arc<Joined>> {
        self.joined.borrow().clone()
    }

    /// Returns the known addresses of the managers.
    pub fn known_managers(&self) -> Vec<SocketAddr> {
        let contact = self.worker.contact().borrow().managers.clone();
        match (contact.is_empty(), self.joined()) {
            (true, Some(joined)) => joined.member().managers,
            (true, None) | (false, _) => contact,
        }
    }
}

/// Reports changed routes and resolvers to the leader, which must not choose overlapping subnets.
/// Ports that cannot be published are reported at once, while the user waits for the service.
async fn refresh_facts(node: std::sync::Weak<Node>, joined: Arc<Joined>) {
    loop {
        let Some(node) = node.upgrade() else { return };
        let began = Instant::now();
        let mut status = node.worker.dataplane_status();
        let ports = status.borrow().unavailable_ports.clone();
        node.refresh_description(&joined).await;
        drop(node);
        let changed = async { status.wait_for(|it| it.unavailable_ports != ports).await.is_ok() };
        tokio::select! {
            true = changed => {}
            () = tokio::time::sleep(FACTS_EVERY.max(began.elapsed() * FACTS_SHARE)) => {}
        }
    }
}

/// Wraps an error with its causes.
pub(super) fn chain(error: impl std::error::Error + Send + Sync + 'static) -> anyhow::Error {
    anyhow::Error::new(error)
}
