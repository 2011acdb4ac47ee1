//! Starts the worker, and the listener and session of a member.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::{
    net::TcpListener,
    sync::{Mutex, oneshot, watch},
    task::JoinSet,
    time::Instant,
};
use weft_identity::LiveIdentity;
use weft_manager::manager::Manager;
use weft_proto::vital;
use weft_worker::{Config, Worker, host::facts, network::drivers, worker::Membership};

use super::{Joined, Node, ServeClusterPort};
use crate::{
    Settings,
    listen::PendingAddresses,
    membership::{Member, MembershipStore},
};

/// Minimum interval between updates of the host's routes and resolvers.
const FACTS_EVERY: Duration = Duration::from_secs(15);
/// Updates take at most 1/100 of the time, because routers have many routes.
const FACTS_SHARE: u32 = 100;

impl Node {
    /// Starts the worker, which adopts the containers and networks of a previous run. `is_locked`
    /// is whether the files of a manager wait for their unlock key.
    pub async fn new(
        settings: Settings,
        waiting: PendingAddresses,
        membership: MembershipStore,
        is_locked: bool,
        serve: ServeClusterPort,
    ) -> anyhow::Result<Arc<Self>> {
        let config = Config {
            state_dir: settings.state_dir.clone(),
            run_dir: settings.run_dir.clone(),
            defaults: settings.defaults(),
            containers: settings.containers.clone(),
            wireguard: settings.wireguard,
            registries: settings.registries.clone(),
            image_gc_threshold: settings.image_gc_threshold,
            encrypt: is_locked || membership.data_keys().unlock().is_some(),
        };
        let worker = Arc::new(Worker::start(&config).await?);
        let node = Arc::new(Self {
            audit: Arc::new(weft_manager::audit::AuditLog::new(&settings.state_dir)),
            reloaded: ArcSwap::from_pointee(settings.clone()),
            settings,
            machine: facts::machine(),
            membership,
            worker,
            waiting,
            serve,
            slot: Arc::new(ArcSwapOption::empty()),
            managers: watch::Sender::new(None),
            joined: watch::Sender::new(None),
            changing: Mutex::new(()),
            encrypting: Mutex::new(()),
            stopping: AtomicBool::new(false),
            locked: Default::default(),
        });
        // The leader needs the plugins of all networks of the cluster.
        let slot = Arc::downgrade(&node.slot);
        node.worker.plugins().add_users(move || {
            let manager = slot.upgrade().and_then(|slot| slot.load_full());
            manager.map(|it| drivers::users_in(&it.view())).unwrap_or_default()
        });
        Ok(node)
    }

    /// Starts the session of a member. The cluster port opens when `listener` is bound.
    pub async fn connect(
        self: &Arc<Self>,
        member: Member,
        identity: LiveIdentity,
        listener: impl Future<Output = TcpListener> + Send + 'static,
        manager: Option<Manager>,
    ) -> Result<Arc<Joined>, facts::FactError> {
        let description =
            self.description(member.local(), member.public, member.closure, Some(&identity))?;
        weft_identity::Proxy::set(member.proxy.clone());
        identity.use_extra_port(member.extra_port);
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
        let listening = (self.serve)(self, Box::pin(listener), &identity);
        let boot = format!("{:032x}", rand::random::<u128>());
        let joined = Arc::new(Joined {
            member: watch::Sender::new(member.clone()),
            updating: parking_lot::Mutex::default(),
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
        joined.tasks.lock().await.spawn(vital::endless(
            "description",
            refresh_facts(Arc::downgrade(self), Arc::clone(&joined)),
        ));
        Ok(joined)
    }
}

/// Reports changed routes and resolvers to the leader, which must not choose overlapping subnets.
/// Volumes, networks, plugins, and ports that cannot be published are reported at once: a command
/// may depend on them.
async fn refresh_facts(node: std::sync::Weak<Node>, joined: Arc<Joined>) {
    loop {
        let Some(node) = node.upgrade() else { return };
        let began = Instant::now();
        let mut status = node.worker.dataplane_status();
        let ports = status.borrow().unavailable_ports.clone();
        let edge = status.borrow().edge_error.clone();
        let paths = status.borrow().steering.reports.clone();
        let mut plugins = node.worker.plugins().available();
        node.refresh_description(&joined).await;
        let volumes = node.worker.volumes().clone();
        let reported = joined.description.borrow().volumes.clone();
        let (worker, networks) =
            (Arc::downgrade(&node.worker), joined.description.borrow().local_networks.clone());
        let has_other_networks =
            || worker.upgrade().is_some_and(|it| it.network_names() != networks);
        let start_error = joined.description.borrow().health.start_error.clone();
        let weak = Arc::downgrade(&node);
        drop(node);
        let changed = async {
            status
                .wait_for(|it| {
                    it.unavailable_ports != ports
                        || it.edge_error != edge
                        || it.steering.reports != paths
                        || has_other_networks()
                })
                .await
                .is_ok()
        };
        tokio::select! {
            true = changed => {}
            Ok(()) = plugins.changed() => {}
            () = volumes.summary_changed(&reported) => {}
            () = super::health::start_error_changed(&weak, &start_error) => {}
            () = tokio::time::sleep(FACTS_EVERY.max(began.elapsed() * FACTS_SHARE)) => {}
        }
    }
}
