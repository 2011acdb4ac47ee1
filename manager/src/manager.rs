//! The manager of a node, as a handle that is cheap to clone.
//!
//! [`Manager`] opens the replicated store and runs the leader's tasks while it is the leader. The
//! services of [`crate::api`] find it in a [`ManagerSlot`], because a node can be promoted or
//! demoted while its listeners stay open.

mod founding;

use std::{
    future::Future,
    sync::{Arc, Mutex},
};

use arc_swap::ArcSwapOption;
pub use founding::new_cluster;
use sha2::{Digest as _, Sha256};
use tokio::{sync::mpsc, task::JoinSet};
use tonic::Status;
use weft_manager_controller::ids::IdSource;
use weft_model::{
    Cluster, ClusterId, Command, Named, NodeId, Proposal, Rejected, State, Time, command::NewNode,
    object::ClientCertificate,
};
use weft_proto::vital;

use crate::{
    admit::{self, Consent, Origin, Permission},
    config::ManagerConfig,
    dispatcher::{FromWorker, SessionEnd, ToWorker},
    leader, recovery,
    shared::{Actor, Channels, Core, OnBehalf, RaftTransport},
    store::{
        Backend, FatalError, Incarnation, Leadership, MemberError, OpenError, ProposeError,
        RecoverError, Refusal, Store, StoreConfig, Transport, next_group,
    },
};

/// Slot with the current manager; empty if this node is not a manager.
pub type ManagerSlot = Arc<ArcSwapOption<Manager>>;

/// Reasons why a manager did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cannot open the replicated store")]
    Open(#[from] OpenError),
    /// The store is already part of a cluster.
    #[error("cannot initialize the first manager of the cluster")]
    Initialize(#[from] MemberError),
    #[error("cannot write the new cluster's state")]
    Write(#[from] ProposeError),
    #[error("the new cluster was rejected")]
    Refused(#[from] Rejected),
    #[error("cannot read the recovered state: {0}")]
    Alone(String),
    #[error("cannot recover the replicated store")]
    Recover(#[from] RecoverError),
    #[error("the store stopped before it became the leader")]
    Stopped,
}

/// A running manager. All clones share it; it stops when the last one is dropped, and cleanly with
/// [`Manager::shutdown`].
#[derive(Clone)]
pub struct Manager {
    pub(crate) core: Arc<Core>,
    tasks: Arc<Mutex<JoinSet<()>>>,
    /// Reads and writes through this handle stay within the grant of this person.
    actor: Option<Arc<Actor>>,
    /// What the changes through this handle may do.
    consent: Consent,
}

impl Manager {
    /// Creates a cluster with this node as its first manager: its store becomes the only voter, and
    /// `cluster` and `node` are the first log entry.
    ///
    /// # Errors
    /// [`StartError`]; remove the directory before trying again.
    pub async fn bootstrap(
        config: ManagerConfig,
        cluster: Cluster,
        node: NewNode,
    ) -> Result<Self, StartError> {
        let address = config.address.to_string();
        let manager = Self::open(config).await?;
        manager.found(address, cluster, node).await?;
        Ok(manager)
    }

    /// Makes this store, which must not belong to a cluster yet, the only voter of a new one. Other
    /// managers reach it at `address`; `cluster` and `node` are the first log entry.
    pub async fn found(
        &self,
        address: String,
        cluster: Cluster,
        node: NewNode,
    ) -> Result<(), StartError> {
        cluster.spec.check().map_err(Rejected::from)?;
        self.core.store.initialize(address).await?;
        self.until_leader().await?;
        self.write(vec![Command::CreateCluster { cluster: Box::new(cluster), node }]).await
    }

    async fn until_leader(&self) -> Result<(), StartError> {
        let mut leadership = self.core.store.leadership();
        leadership.wait_for(Leadership::is_leader).await.map(drop).map_err(|_| StartError::Stopped)
    }

    async fn write(&self, commands: Vec<Command>) -> Result<(), StartError> {
        let (state, now) = (self.core.store.view(), self.core.clock.now());
        let admitted = admit::admit_each(&state, commands, now, &Consent::AUTOMATIC);
        let admitted = admitted.map_err(|refusal| refusal.rejected)?;
        self.core.store.propose(admitted).await?.1.into_result()?;
        Ok(())
    }

    /// Recovers a cluster whose other managers are lost for good: opens the closed store in
    /// `config.dir` as the only manager and turns the others into workers. Everything in its log
    /// counts as committed.
    ///
    /// # Errors
    /// [`StartError`]; it is safe to try again.
    pub async fn recover(config: ManagerConfig) -> Result<Self, StartError> {
        recover_store(&config, Backend::Disk(config.dir.clone())).await?;
        let address = config.address;
        let manager = Self::open(config).await?;
        manager.until_leader().await?;
        let state = manager.current().await.map_err(|it| StartError::Alone(it.message().into()))?;
        let managers: Vec<_> = state.manager_nodes().map(|node| node.id).collect();
        // One of several managers may have missed the last changes.
        for command in
            recovery::doubt_volumes(&state, &managers).into_iter().filter(|_| managers.len() > 1)
        {
            manager.write(vec![command]).await?;
        }
        manager.demote_others(address).await
    }

    /// Like [`Self::recover`], on another backend and transport, for simulations.
    pub async fn recover_on(
        config: ManagerConfig,
        backend: Backend,
        transport: impl Transport,
    ) -> Result<Self, StartError> {
        recover_store(&config, backend.clone()).await?;
        let address = config.address;
        Self::open_on(config, backend, transport).await?.demote_others(address).await
    }

    /// Creates a store in `config.dir` from the state of a backup, opens it as the only manager of
    /// the cluster, and turns the others into workers.
    pub async fn restore(config: ManagerConfig, mut state: State) -> Result<Self, StartError> {
        let commands = recovery::restore_commands(&state, config.node);
        let (revision, now) = (state.revision(), state.now());
        (config.migrations.apply)(
            &mut state,
            revision,
            &Proposal { request: None, now, commands, note: None },
        );
        let (backend, address) = (Backend::Disk(config.dir.clone()), config.address.to_string());
        let store = store_config(&config);
        let group = next_group(&store.cluster_id, recovered_at(&config));
        let known =
            state.node(config.node).and_then(|node| node.raft_incarnation.as_ref()?.parse().ok());
        let own = (address, known.unwrap_or(Incarnation(store.seed)));
        let state = (state.revision(), state);
        Store::<State>::restore(store, backend, own, group, state).await?;
        let address = config.address;
        Self::open(config).await?.demote_others(address).await
    }

    async fn demote_others(self, address: std::net::SocketAddr) -> Result<Self, StartError> {
        self.until_leader().await?;
        let state =
            self.current().await.map_err(|status| StartError::Alone(status.message().into()))?;
        self.write(recovery::single_manager_commands(&state, self.node(), address)).await?;
        // The changes that were lost may have issued certificates, and revoked them.
        if state.client(ClientCertificate::UNLISTED).is_none() {
            let certificate = ClientCertificate::revocation_of_unlisted(self.core.clock.now());
            if let Err(error) = self.core.write(vec![Command::NoteClient { certificate }]).await {
                tracing::warn!(error = error.message(), "failed to revoke unlisted certificates");
            }
        }
        Ok(self)
    }

    /// Opens the store in `config.dir`. A new store stays empty until the leader adds it to the
    /// cluster.
    pub async fn open(config: ManagerConfig) -> Result<Self, StartError> {
        let channels = Channels::new(config.identity.clone());
        let transport = RaftTransport::new(config.number, channels.clone());
        let backend = Backend::Disk(config.dir.clone());
        let manager = Self::assemble(config, channels, backend, transport).await?;
        manager.spawn(vital::finite("recovery", recovery::notify_nodes(Arc::clone(&manager.core))));
        Ok(manager)
    }

    /// Opens the store on another backend and transport, for simulations.
    pub async fn open_on(
        config: ManagerConfig,
        backend: Backend,
        transport: impl Transport,
    ) -> Result<Self, StartError> {
        let channels = Channels::simulated(config.identity.clone());
        Self::assemble(config, channels, backend, transport).await
    }

    async fn assemble(
        config: ManagerConfig,
        channels: Channels,
        backend: Backend,
        transport: impl Transport,
    ) -> Result<Self, StartError> {
        let migrations = config.migrations.clone();
        let store =
            Store::open_migrating(store_config(&config), backend, transport, migrations).await?;
        let core = Arc::new(Core::new(config, store, channels));
        let weak = Arc::downgrade(&core);
        core.channels.follow(Box::new(move || Some(weak.upgrade()?.store.view())));
        let mut tasks = JoinSet::new();
        tasks.spawn(vital::finite("leader", leader::follow(Arc::clone(&core))));
        tasks.spawn(vital::finite("restrictions", Arc::clone(&core).signal_restrictions()));
        let shared = Arc::clone(&core);
        tasks.spawn(vital::finite("watches", async move {
            shared
                .history
                .record(&shared.store, shared.audit.as_deref(), shared.timings.history)
                .await
        }));
        let (tasks, consent) = (Arc::new(Mutex::new(tasks)), Consent::default());
        Ok(Self { core, actor: None, tasks, consent })
    }

    /// Returns the state as last applied here; it may be behind the leader's.
    pub fn view(&self) -> Arc<State> {
        self.seen(self.core.store.view())
    }

    pub(crate) fn acting_for(&self, actor: Option<Arc<Actor>>) -> Self {
        let asked = actor.iter().flat_map(|actor| actor.permissions.iter().copied());
        Self { actor: actor.clone(), ..self.allowing(asked) }
    }

    /// Returns a handle whose changes may also do what the call plainly asks for.
    pub(crate) fn allowing(&self, permissions: impl IntoIterator<Item = Permission>) -> Self {
        let mut manager = self.clone();
        manager.consent.permissions.extend(permissions);
        manager
    }

    pub(crate) fn with_specs_from(mut self, origin: Origin) -> Self {
        self.consent.origin = origin;
        self
    }

    pub(crate) fn consent(&self) -> &Consent {
        &self.consent
    }

    /// Returns whether the request with this name has been carried out, as far as this manager knows.
    pub(crate) fn has_answered(&self, name: Option<&Named>) -> bool {
        name.is_some_and(|name| self.core.store.view().recorded(&name.id).is_some())
    }

    fn behalf(&self) -> OnBehalf<'_> {
        OnBehalf { actor: self.actor.as_deref(), consent: &self.consent }
    }

    /// Adds warnings about access to the answer of this call, after its decision.
    pub fn warn(&self, texts: impl IntoIterator<Item = String>) {
        let Some(actor) = &self.actor else { return };
        for text in texts {
            let mut change = actor.access.load_full().unwrap_or_default();
            Arc::make_mut(&mut change).notices.push(text);
            actor.access.store(Some(change));
        }
    }

    /// Returns what the decision of this call has closed.
    pub(crate) fn restrictions(&self) -> Option<weft_proto::v1::EnforcementRequest> {
        let mut restricted = self.actor.as_ref()?.access.load_full()?.restricted.clone()?;
        restricted.revision = self.core.store.view().revision();
        Some(restricted)
    }

    /// Returns what the decision of this call has opened.
    pub(crate) fn openings(&self) -> Vec<String> {
        let change = self.actor.as_ref().and_then(|actor| actor.access.load_full());
        change.map(|change| change.notices.clone()).unwrap_or_default()
    }

    /// Adds the images with these configurations to the grant of a user, for one request.
    pub(crate) fn having_images(&self, configs: &[Vec<u8>]) -> Self {
        self.acting_for(self.actor.as_ref().map(|actor| {
            let mut actor = Actor::clone(actor);
            if let Some(grant) = &mut actor.grant {
                Arc::make_mut(grant).images = configs
                    .iter()
                    .map(|config| format!("sha256:{}", hex::encode(Sha256::digest(config))))
                    .collect();
            }
            Arc::new(actor)
        }))
    }

    pub(crate) fn grant(&self) -> Option<&Arc<weft_model::team::Grant>> {
        self.actor.as_ref()?.grant.as_ref()
    }

    pub(crate) fn seen(&self, state: Arc<State>) -> Arc<State> {
        match self.grant() {
            Some(grant) => Arc::new(state.seen_by(grant)),
            None => state,
        }
    }

    /// Returns the replicated store, for status output.
    pub fn store(&self) -> &admit::Store {
        &self.core.store
    }

    pub fn node(&self) -> NodeId {
        self.core.node
    }

    pub fn cluster(&self) -> ClusterId {
        self.core.cluster
    }

    pub fn is_leader(&self) -> bool {
        self.core.store.leadership().borrow().is_leader()
    }

    /// Returns the store's incarnation. This node's session must send it in its hello, so that the
    /// leader adds the store to the Raft group.
    pub fn raft_incarnation(&self) -> String {
        self.core.store.boot().incarnation.to_string()
    }

    /// Returns whether the cluster was recovered without this manager's store.
    pub fn is_superseded(&self) -> bool {
        matches!(*self.core.store.condemned().borrow(), Some(Refusal::Superseded { .. }))
    }

    /// Returns the revision of the assignments that `node` has applied, as far as this leader
    /// knows; `None` if the node has no session.
    pub fn applied(&self, node: NodeId) -> Option<u64> {
        self.core.sessions.applied(node)
    }

    /// Returns why this manager has refused the last session of a node, if it has.
    pub fn refusal(&self, node: NodeId) -> Option<weft_model::Rejected> {
        self.core.sessions.refusal(node)
    }

    /// Waits until the Raft engine has failed; the process must be restarted then.
    pub async fn fatal(&self) -> FatalError {
        self.core.store.fatal().await
    }

    /// Returns a state that has everything committed before this call.
    pub(crate) async fn current(&self) -> Result<Arc<State>, Status> {
        Ok(self.seen(self.core.current().await?))
    }

    /// Lets `choose` decide on the current state, and writes its command. A repeated request is not
    /// written again; its name with other contents is refused. Returns the ID of the object and a
    /// state that has the change.
    ///
    /// `choose` is called again if another write took what it had chosen.
    pub(crate) async fn decide(
        &self,
        name: Option<Named>,
        mut choose: impl FnMut(&State, &mut dyn IdSource) -> Result<Command, Status> + Send,
    ) -> Result<(String, Arc<State>), Status> {
        let (id, state) = self.core.decide(self.behalf(), name, &mut choose).await?;
        Ok((id, self.seen(state)))
    }

    pub(crate) async fn decide_all<T: Send>(
        &self,
        name: Option<Named>,
        choose: impl FnMut(&State, &mut dyn IdSource) -> Result<(Vec<Command>, T), Status> + Send,
    ) -> Result<Option<T>, Status> {
        self.core.decide_all(self.behalf(), name, choose).await
    }

    pub(crate) async fn decide_each(
        &self,
        name: Option<Named>,
        choose: impl FnOnce(&State) -> Vec<Command>,
    ) -> Result<(weft_model::Outcome, Arc<State>), Status> {
        self.core.decide_each(self.behalf(), name, choose).await
    }

    /// Runs the session of `node`, whose identity the caller has authenticated, until it ends or
    /// this manager loses leadership. Messages are plain values, sent over gRPC or by a simulation.
    pub async fn session(
        &self,
        node: NodeId,
        inbound: mpsc::Receiver<FromWorker>,
        outbound: mpsc::Sender<ToWorker>,
    ) -> SessionEnd {
        self.core.session(node, inbound, outbound).await
    }

    /// Runs `task` until it ends or the manager shuts down.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock().expect("lock is not poisoned");
        // Remove finished tasks; they have reported their own errors.
        while tasks.try_join_next().is_some() {}
        tasks.spawn(futures::FutureExt::boxed(task));
    }

    /// Ends all sessions and streams, stops the manager's tasks, and waits until the store's files
    /// are closed.
    pub async fn shutdown(&self) {
        self.core.closing.cancel();
        let mut tasks = std::mem::take(&mut *self.tasks.lock().expect("lock is not poisoned"));
        tasks.shutdown().await;
        self.core.store.shutdown().await;
    }
}

impl std::fmt::Debug for Manager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Core { node, number, cluster, .. } = &*self.core;
        f.debug_struct("Manager")
            .field("node", node)
            .field("number", number)
            .field("cluster", cluster)
            .finish_non_exhaustive()
    }
}

/// Seconds since 1970, which distinguish the recoveries of a cluster.
fn recovered_at(config: &ManagerConfig) -> u64 {
    config.clock.now().since(Time::default()).as_secs()
}

fn store_config(config: &ManagerConfig) -> StoreConfig {
    // Any part of the seed will do: like the seed itself it must be new at each start.
    let mut seed = [0; 8];
    seed.copy_from_slice(&config.seed[..8]);
    let id = config.cluster.to_string();
    let mut store =
        StoreConfig::new(config.dir.clone(), config.number, id, u64::from_le_bytes(seed));
    store.timings = config.timings.raft;
    store.limits = config.limits;
    store.cipher = config.cipher.clone();
    store
}

async fn recover_store(config: &ManagerConfig, backend: Backend) -> Result<(), StartError> {
    let mut store = store_config(config);
    store.cluster_id = Store::<State>::next_group(&store, &backend, recovered_at(config))?;
    Ok(Store::<State>::recover(store, backend, config.address.to_string()).await?)
}
