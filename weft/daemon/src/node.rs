//! The running node: always a worker, optionally a manager, with or without a cluster.

mod health;
mod start;
mod timings;

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::SystemTime,
};

use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use tokio::{
    net::TcpListener,
    sync::{Mutex, watch},
    task::JoinSet,
};
use weft_identity::{Identity, LiveIdentity, Pipe};
use weft_manager::{
    ManagerConfig,
    manager::{Manager, ManagerSlot},
};
use weft_model::{
    ClusterId, Time,
    object::{NodeAddresses, NodeDescription, NodePlugin},
};
use weft_proto::v1::LeaveClusterRequest;
use weft_worker::{Worker, diagnostics::doctor::gather::is_full, host::facts};

use super::{
    Settings, addresses,
    cluster_port::ClusterListener,
    listen::PendingAddresses,
    membership::{Closure, Member, MembershipStore, Public},
};

/// Serves the cluster port once it is bound. The node takes it as a value, because the services on
/// that port are the ones that change the node.
pub type ServeClusterPort =
    fn(&Arc<Node>, BoxFuture<'static, TcpListener>, &LiveIdentity) -> ClusterListener;

pub struct Node {
    settings: Settings,
    /// The settings as of the last SIGHUP, of which labels and container defaults are in effect.
    pub(super) reloaded: ArcSwap<Settings>,
    /// See [`facts::machine`].
    machine: String,
    membership: MembershipStore,
    worker: Arc<Worker>,
    waiting: PendingAddresses,
    pub(super) audit: Arc<weft_manager::audit::AuditLog>,
    serve: ServeClusterPort,
    slot: ManagerSlot,
    managers: watch::Sender<Option<Manager>>,
    joined: watch::Sender<Option<Arc<Joined>>>,
    /// Held while the node joins or leaves a cluster or changes its role.
    pub(super) changing: Mutex<()>,
    /// Held while the worker's files are encrypted, which calls and a background task both do.
    pub(super) encrypting: Mutex<()>,
    stopping: AtomicBool,
    /// The cluster of a manager with locked files: a member that has not joined yet.
    locked: arc_swap::ArcSwapOption<ClusterId>,
}

/// State of a node in a cluster.
pub struct Joined {
    member: watch::Sender<Member>,
    /// Held while `member` is changed, which several tasks do.
    updating: parking_lot::Mutex<()>,
    pub identity: LiveIdentity,
    /// Random ID of this run.
    boot: String,
    description: watch::Sender<NodeDescription>,
    incarnation: watch::Sender<Option<String>>,
    listening: ClusterListener,
    /// Tasks that end with the membership.
    pub(super) tasks: Mutex<JoinSet<()>>,
}

impl Joined {
    pub fn member(&self) -> Member {
        self.member.borrow().clone()
    }

    pub fn member_changes(&self) -> watch::Receiver<Member> {
        self.member.subscribe()
    }

    /// Serves a connection that this node has opened to `manager`, as if the cluster port had
    /// accepted it.
    pub async fn accept(&self, pipe: Pipe, manager: SocketAddr) {
        // The receiver is gone if the node has left.
        let _ = self.listening.callbacks.send((pipe, manager)).await;
    }

    /// Reports the Raft store of `manager` to the managers, or none.
    pub fn report_store(&self, manager: Option<&Manager>) {
        let next = manager.map(Manager::raft_incarnation);
        self.incarnation.send_if_modified(|shown| std::mem::replace(shown, next.clone()) != next);
    }

    /// Closes connections authenticated with certificates of a replaced root.
    pub fn end_former_connections(&self) {
        self.listening.close_connections(|info| self.identity.is_former_root(&info.signer.root));
    }

    /// Builds the request that confirms that no cluster data is left on this host.
    pub fn leave_request(&self, force: bool) -> LeaveClusterRequest {
        let machine = self.description.borrow().machine.clone();
        LeaveClusterRequest { force, boot_id: self.boot.clone(), machine, abandon: false }
    }
}

impl Node {
    pub(super) fn listen_address(&self) -> SocketAddr {
        let asked = self.joined().and_then(|joined| joined.member.borrow().listen);
        addresses::bound(asked, self.settings.listen)
    }

    pub(super) async fn open_manager(
        &self,
        member: &Member,
        identity: &LiveIdentity,
    ) -> anyhow::Result<Manager> {
        Ok(Manager::open(self.manager_config(member, identity)).await?)
    }

    pub(super) fn manager_config(&self, member: &Member, identity: &LiveIdentity) -> ManagerConfig {
        let mut config = ManagerConfig::new(
            self.membership.raft(),
            member.node,
            member.number,
            member.cluster,
            member.announced().address,
            identity.clone(),
        );
        config.timings = timings::of_manager();
        config.migrations = weft_manager::store::Migrations {
            retired_fields: weft_migrations::replicated::RETIRED_FIELDS,
            apply: weft_migrations::replicated::apply,
        };
        config.cipher = self.membership.cipher();
        config.audit = Some(Arc::clone(&self.audit));
        config.plugins = Some(self.worker.drivers());
        config
    }

    /// Sets or clears the manager for the services and the session.
    pub(super) fn set_manager(&self, manager: Option<Manager>) {
        self.slot.store(manager.clone().map(Arc::new));
        self.managers.send_replace(manager.clone());
        if let Some(joined) = self.joined() {
            joined.report_store(manager.as_ref());
        }
    }

    /// Stops everything that belongs to the cluster membership. The caller handles files and
    /// containers.
    pub(super) async fn exit(&self) {
        let Some(joined) = self.joined.send_replace(None) else { return };
        joined.tasks.lock().await.abort_all();
        joined.listening.stop().await;
        weft_identity::Proxy::set(None);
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
        let _updating = joined.updating.lock();
        let mut next = joined.member();
        change(&mut next);
        if next != joined.member() {
            self.membership.save(&next)?;
            joined.identity.update_private_paths(|paths| paths.extend(next.own_path()));
            joined.member.send_replace(next);
        }
        Ok(())
    }

    /// Describes this node for the managers; a joining node has no certificate yet.
    pub(super) fn description(
        &self,
        local: NodeAddresses,
        public: Public,
        closure: Closure,
        identity: Option<&LiveIdentity>,
    ) -> Result<NodeDescription, facts::FactError> {
        let facts = facts::read()?;
        let NodeAddresses { address, data_path } = public.announced(local);
        let root = |of: fn(&Identity) -> &str| {
            identity.map(|live| of(&live.current()).to_owned()).unwrap_or_default()
        };
        Ok(NodeDescription {
            hostname: self.hostname(&facts),
            address,
            data_path,
            private: (!public.is_none()).then_some(local),
            os: std::env::consts::OS.to_owned(),
            architecture: std::env::consts::ARCH.to_owned(),
            engine_version: env!("CARGO_PKG_VERSION").to_owned(),
            nano_cpus: facts.nano_cpus,
            memory: facts.memory,
            used_prefixes: facts.used_prefixes,
            wide_routes: facts.wide_routes,
            volumes: self.worker.volumes().summary(),
            local_networks: self.worker.network_names(),
            plugins: self.plugins(),
            certificate_expires: identity.map(expires),
            no_ipv6: !facts::has_ipv6(),
            machine: self.machine.clone(),
            labels: self.reloaded.load().labels.clone(),
            certificate_root: root(Identity::certificate_root),
            trusted_root: root(Identity::trusted_root),
            unavailable_ports: self.worker.unavailable_ports(),
            input_firewall: self.passed_firewall().unwrap_or_default().to_owned(),
            closed: closure.closed,
            no_vxlan: closure.no_vxlan || closure.other_family,
            // Many hosts have the same addresses on the bridges of their guests.
            host_addresses: facts::addresses()?
                .into_iter()
                .filter(|(link, _)| !facts::is_guest_bridge(link))
                .map(|(_, address)| address)
                .take(NodeDescription::ADDRESSES_MAX)
                .collect(),
            second_address: crate::addresses::of_other_family(local),
            disk_full: is_full(&self.settings.state_dir) || is_full(&self.worker.volumes().disk()),
            health: self.health(),
            stopped: false,
            was_open: closure.was_open,
            broken_paths: self.worker.dataplane_status().borrow().steering.reports.clone(),
        })
    }

    fn plugins(&self) -> std::collections::BTreeSet<NodePlugin> {
        let available = self.worker.plugins().available().borrow().clone();
        let plugins = available.into_iter();
        plugins.map(|(kind, name)| NodePlugin { kind: kind.word().to_owned(), name }).collect()
    }

    /// Returns the firewall whose input rules the ports of services pass on this node.
    fn passed_firewall(&self) -> Option<&'static str> {
        let defaults = self.settings.defaults();
        let is_public = !defaults.ip.is_some_and(|ip| ip.is_loopback());
        weft_worker::network::firewall::published::passed_firewall(&defaults).filter(|_| is_public)
    }

    /// Updates the node's description, and notifies the managers if it has changed.
    pub(super) async fn refresh_description(self: &Arc<Self>, joined: &Arc<Joined>) {
        let (node, own) = (Arc::clone(self), Arc::clone(joined));
        let read = weft_proto::task::spawn_blocking(move || {
            let member = own.member();
            node.description(member.local(), member.public, member.closure, Some(&own.identity))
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

    pub(super) fn machine(&self) -> &str {
        &self.machine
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

    /// Tells the cluster that the daemon stops on purpose. Precedes [`Self::shutdown`], because
    /// this node's manager may be the one that records it.
    pub async fn announce_stop(&self) {
        let Some(joined) = self.joined() else { return };
        let (own, run_dir) = (joined.member().announced().address, &self.settings.run_dir);
        self.worker.announce_stop(&joined.identity, &joined.boot, own, run_dir).await;
    }

    /// Stops all tasks and closes the files, without changes to the kernel or containers.
    pub async fn shutdown(&self) {
        // Clients on the unix socket are still connected and must not be told that there is no
        // cluster.
        self.stopping.store(true, Ordering::Relaxed);
        self.exit().await;
        self.worker.shutdown().await;
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Returns whether the node is a manager with locked files.
    pub(super) fn is_locked(&self) -> bool {
        self.locked.load().is_some()
    }

    /// Returns the ID of the node's cluster, also while its files are locked.
    pub(super) fn cluster_id(&self) -> Option<ClusterId> {
        self.joined().map(|joined| joined.member().cluster).or(self
            .locked
            .load()
            .as_deref()
            .copied())
    }

    pub(super) fn set_locked(&self, cluster: Option<ClusterId>) {
        self.locked.store(cluster.map(Arc::new));
        self.worker.set_locked(cluster.is_some());
    }

    pub(super) fn watch_managers(&self) -> watch::Receiver<Option<Manager>> {
        self.managers.subscribe()
    }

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

    pub fn manager(&self) -> Option<Arc<Manager>> {
        self.slot.load_full()
    }

    /// Returns the cluster state, if the node is a member.
    pub fn joined(&self) -> Option<Arc<Joined>> {
        self.joined.borrow().clone()
    }

    pub fn known_managers(&self) -> Vec<SocketAddr> {
        let session_status = self.worker.session_status().borrow().managers.clone();
        match (session_status.is_empty(), self.joined()) {
            (true, Some(joined)) => joined.member().managers,
            (true, None) | (false, _) => session_status,
        }
    }
}

pub fn expires(identity: &LiveIdentity) -> Time {
    let end = identity.subject().not_after.duration_since(SystemTime::UNIX_EPOCH);
    Time::default() + end.unwrap_or_default()
}
