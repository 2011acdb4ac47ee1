//! Starts the node, and the listener and tasks of a member.

use std::{
    sync::{Arc, atomic::AtomicBool},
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
use weft_identity::{Identity, LiveIdentity};
use weft_manager::manager::Manager;
use weft_model::spec::Role;
use weft_proto::convert::status::LOCKED;
use weft_worker::{Config, Worker, host::facts, network::drivers, worker::Membership};

use super::{Joined, Node, chain};
use crate::{
    Settings, addresses, autolock,
    listen::PendingAddresses,
    membership::{Member, MembershipStore, StoredMember},
    moved, public, removed, renewal, roles, roots, serve,
};

/// Minimum interval between updates of the host's routes and resolvers.
const FACTS_EVERY: Duration = Duration::from_secs(15);
/// Updates take at most 1/100 of the time, because routers have many routes.
const FACTS_SHARE: u32 = 100;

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
        // The leader needs the plugins of all networks of the cluster.
        let slot = Arc::downgrade(&node.slot);
        node.worker.plugins().add_users(move || {
            let manager = slot.upgrade().and_then(|slot| slot.load_full());
            manager.map(|it| drivers::users_in(&it.view())).unwrap_or_default()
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
    pub async fn resume(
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

    /// Starts all tasks of a member. The cluster port opens when `listener` is bound.
    pub async fn enter(
        self: &Arc<Self>,
        member: Member,
        identity: LiveIdentity,
        listener: impl Future<Output = TcpListener> + Send + 'static,
        manager: Option<Manager>,
    ) -> Result<(), facts::FactError> {
        let description = self.description(member.local(), member.public, Some(&identity))?;
        identity.update_private_paths(|paths| {
            paths.clone_from(&member.private_paths);
            paths.extend(member.own_path());
        });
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
            updating: std::sync::Mutex::default(),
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
        tasks.spawn(public::run(Arc::downgrade(self), Arc::clone(&joined)));
        tasks.spawn(roots::run(Arc::downgrade(self), Arc::clone(&joined)));
        tasks.spawn(autolock::run(Arc::downgrade(self), Arc::clone(&joined)));
        Ok(())
    }
}

/// Reports changed routes and resolvers to the leader, which must not choose overlapping subnets.
/// Volumes, plugins, and ports that cannot be published are reported at once: a service may wait
/// for them.
async fn refresh_facts(node: std::sync::Weak<Node>, joined: Arc<Joined>) {
    loop {
        let Some(node) = node.upgrade() else { return };
        let began = Instant::now();
        let mut status = node.worker.dataplane_status();
        let ports = status.borrow().unavailable_ports.clone();
        let mut plugins = node.worker.plugins().available();
        node.refresh_description(&joined).await;
        let volumes = node.worker.volumes().clone();
        let reported = joined.description.borrow().volumes.clone();
        drop(node);
        let changed = async { status.wait_for(|it| it.unavailable_ports != ports).await.is_ok() };
        tokio::select! {
            true = changed => {}
            Ok(()) = plugins.changed() => {}
            () = volumes.summary_changed(&reported) => {}
            () = tokio::time::sleep(FACTS_EVERY.max(began.elapsed() * FACTS_SHARE)) => {}
        }
    }
}
