//! Joining and leaving a cluster.

use std::{
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::Arc,
    time::Duration,
};

use tokio::sync::watch;
use weft_identity::LiveIdentity;
use weft_model::{
    Assignments, NodeId,
    assignments::{AddressItem, Item, Key},
    object::NodeDescription,
};
use weft_proto::{convert::status::COPY_HINT, vital};
use weft_worker_runtime as runtime;

use weft_worker_runtime::volumes::{self, Error as VolumeError};

use super::Worker;
use crate::agent::moves;
use crate::agent::session::{Dial, Session};
use crate::agent::stand_in::{self, Orders, Reporter};
use crate::cluster::{Leader, SessionStatus, Source};
use crate::{agent::session::grpc::GrpcDial, images, local};

/// How long the removal of all cluster objects may take when the node leaves its cluster.
const LEAVE_DEADLINE: Duration = Duration::from_secs(60);

/// Interval at which the remaining objects are checked while the node leaves.
const LEAVE_POLL: Duration = Duration::from_millis(50);

pub struct Membership {
    pub identity: LiveIdentity,
    pub description: watch::Receiver<NodeDescription>,
    /// Incarnation of the Raft store, on a manager.
    pub raft_incarnation: watch::Receiver<Option<String>>,
    pub managers: Vec<SocketAddr>,
    /// Random ID of each start of the daemon.
    pub boot: String,
    /// Seed for the order of managers and the delays.
    pub seed: [u8; 32],
}

impl Worker {
    /// Opens a session with the managers and keeps it open.
    pub async fn join(&self, membership: Membership) {
        let dial = GrpcDial::new(membership.identity.clone());
        self.attachments.set_identity(Some(membership.identity.clone()));
        let cluster = images::Cluster::new(membership.identity.clone(), self.session_status());
        self.context.images.set_cluster(Some(cluster));
        if let Some(faults) = self.faults() {
            faults.set_identity(membership.identity.clone());
        }
        let managers = Leader::new(self.session_status());
        managers.set_identity(Some(membership.identity.clone()));
        self.join_by(dial, membership).await;
        let own = self.local.as_ref().map(|local| local.store.watch());
        self.session.lock().await.spawn(vital::endless(
            "volume moves",
            moves::run(Arc::clone(&self.context), managers, own),
        ));
    }

    /// Like [`Self::join`], with another connection type.
    pub async fn join_by(&self, dial: impl Dial, membership: Membership) {
        self.session_status.send_modify(|status| status.managers = membership.managers.clone());
        let kept = self.assigned.borrow().1.clone();
        self.keys.begin(&kept);
        let session = Session {
            dial,
            description: membership.description,
            raft_incarnation: membership.raft_incarnation,
            boot: membership.boot,
            reports: Arc::clone(&self.reports),
            end: self.keys.end(),
            reconcile_status: self.context.reconciler.status(),
            assigned: self.assigned.clone(),
            cache: self.cache.clone(),
            session_status: self.session_status.clone(),
            seed: membership.seed,
        };
        let mut sessions = self.session.lock().await;
        sessions.shutdown().await;
        sessions.spawn(vital::endless("session", session.run()));
    }

    /// Ends the session, tells the managers that the daemon stops on purpose, and leaves a
    /// [`stand_in`] if containers run on. `own` is the address of this node.
    pub async fn announce_stop(
        &self,
        identity: &LiveIdentity,
        boot: &str,
        own: SocketAddr,
        run_dir: &Path,
    ) {
        self.session.lock().await.shutdown().await;
        let SessionStatus { manager, mut managers, removed, copy, .. } =
            self.session_status.borrow().clone();
        if let Some(mut reporter) = manager.and_then(|at| Reporter::new(identity, at, boot)) {
            match reporter.report(Vec::new(), false).await {
                Ok(Some(_)) => {}
                Ok(None) => return,
                Err(status) => {
                    tracing::warn!(
                        error = status.message(),
                        "failed to tell the managers that the daemon stops"
                    );
                }
            }
        }
        let assignments = Arc::clone(&self.assigned.borrow().1);
        let items = || assignments.items.others().values();
        let tasks = Vec::from_iter(items().filter_map(|item| match item {
            Item::Task(task) if task.is_ready() => Some(task.id),
            _ => None,
        }));
        let is_idle = tasks.is_empty() && !items().any(|item| matches!(item, Item::External(_)));
        managers.retain(|manager| *manager != own);
        if removed || copy || is_idle || managers.is_empty() {
            return;
        }
        managers.sort_by_key(|other| Some(*other) != manager);
        let private_paths = identity.private_paths().as_ref().clone();
        let (extra_port, identity) = (identity.extra_port(), identity.current());
        let identity = [identity.chain_pem(), identity.key_pem(), identity.roots_pem()];
        let (state_dir, boot) = (self.state_dir.clone(), boot.to_owned());
        let orders = Orders {
            state_dir,
            identity,
            boot,
            managers,
            private_paths,
            extra_port,
            proxy: weft_identity::Proxy::current(),
            tasks,
        };
        if let Err(error) = stand_in::start(run_dir, &orders).await {
            tracing::warn!(%error, "failed to start the stand-in; this node will count as down");
        }
    }

    /// Ends the session and removes everything that belongs to the cluster: containers, links, DNS
    /// names. Returns the names of the single containers that have lost a network.
    pub async fn leave(&self) -> Vec<String> {
        self.session.lock().await.shutdown().await;
        let disconnected = match &self.local {
            Some(local) => local.disconnect_from_cluster().await,
            None => Vec::new(),
        };
        if !self.clear().await {
            tracing::error!("failed to remove all objects of the cluster");
        }
        self.cache.erase();
        self.keys.erase();
        self.assigned.send_replace((Source::Alone, Arc::new(Assignments::default())));
        self.session_status.send_replace(SessionStatus::default());
        self.attachments.set_identity(None);
        self.context.images.set_cluster(None);
        disconnected
    }

    /// Records that the volumes of this host are copies of another node's.
    pub async fn mark_volumes_as_copies(&self) -> Result<(), VolumeError> {
        let volumes = self.context.volumes.clone();
        let marked = weft_proto::task::spawn_blocking(move || volumes.mark_as_copies()).await;
        marked.map_err(|error| volumes::failed("mark", &self.state_dir)(error.into()))?
    }

    /// Sets whether this node is a locked manager. Its containers keep running.
    pub fn set_locked(&self, locked: bool) {
        self.session_status.send_modify(|status| status.locked = locked);
    }

    /// Records that a manager reported outside of a session that this node is not a member.
    pub fn was_removed(&self) {
        self.session_status.send_modify(|status| status.removed = true);
    }

    /// Adds addresses at which to look for managers.
    pub fn follow(&self, managers: Vec<SocketAddr>) {
        self.session_status.send_if_modified(|status| {
            let new: Vec<_> =
                managers.into_iter().filter(|manager| !status.managers.contains(manager)).collect();
            let changed = !new.is_empty();
            status.managers.extend(new);
            changed
        });
    }

    /// Updates the address of this node's own manager.
    pub fn manager_moved(&self, former: SocketAddr, address: SocketAddr) {
        self.session_status.send_modify(|status| {
            let own = status.managers.iter_mut().filter(|manager| **manager == former);
            own.for_each(|manager| *manager = address);
        });
    }

    /// Adds an address to try while this node has no session.
    pub fn manager_found(&self, address: SocketAddr) {
        self.session_status.send_if_modified(|status| {
            let is_new = status.manager.is_none() && !status.managers.contains(&address);
            status.managers.extend(is_new.then_some(address));
            is_new
        });
    }

    /// Sends overlay packets to the private addresses of the nodes that are `near`.
    pub fn choose_paths(&self, near: impl Fn(NodeId, &AddressItem) -> bool) {
        let mut changed = None;
        self.assigned.send_if_modified(|(_, assignments)| {
            let Some(Item::Node(own)) = assignments.items.get(&Key::Node) else { return false };
            let mut others = assignments.addresses().iter().filter(|(id, _)| **id != own.id);
            if others.any(|(id, item)| item.near != near(*id, item)) {
                Arc::make_mut(assignments).choose_paths(&near);
                changed = Some(Arc::clone(assignments));
            }
            changed.is_some()
        });
        if let Some(Err(error)) = changed.map(|assignments| self.cache.amend(&assignments)) {
            tracing::warn!(%error, "failed to save the paths to other nodes");
        }
    }

    /// Lets egress rules take a private address for that of a node beyond a NAT.
    pub fn prove_address(&self, node: NodeId, address: IpAddr) {
        self.assigned.send_modify(|(_, assignments)| {
            Arc::make_mut(assignments).prove_address(node, address);
        });
        let assignments = Arc::clone(&self.assigned.borrow().1);
        if let Err(error) = self.cache.amend(&assignments) {
            tracing::warn!(%error, "failed to save the addresses of other nodes");
        }
    }

    /// Records that another host uses this node's identity.
    pub fn is_a_copy(&self, reason: &str) {
        self.session_status.send_if_modified(|status| {
            let news = !status.copy;
            if news {
                tracing::error!(
                    reason,
                    hint = COPY_HINT,
                    "this host has a copy of another node's state directory"
                );
                (status.copy, status.error) = (true, reason.to_owned());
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
                if reconcile_status.wait_for(|now| now.rounds > rounds).await.is_err() {
                    return;
                }
            }
            self.attachments.empty().await;
        };
        let cleared = tokio::time::timeout(LEAVE_DEADLINE, empty).await.is_ok();
        if cleared {
            self.cache.erase();
        }
        cleared
    }

    /// Returns the number of task containers in the runtime.
    async fn tasks_left(&self) -> Result<usize, runtime::Error> {
        let found = self.context.runtime.list().await?;
        let state = self.local.as_ref().map(|local| local.state());
        let own = |found: &&runtime::Found| {
            let id = found.id.as_str().parse().ok();
            local::is_ours(found)
                || id.zip(state.as_ref()).is_some_and(|(id, state)| state.container(id).is_some())
        };
        Ok(found.iter().filter(|found| !own(found)).count())
    }

    /// Removes what is left of a cluster on a node that is in none, since an earlier leave may have
    /// been interrupted.
    pub async fn leave_leftovers(&self) {
        let kept = self.assigned.borrow().0 == Source::Cached;
        let containers = self.tasks_left().await.is_ok_and(|left| left > 0);
        let attached = self.attachments.holds_any();
        if kept || containers || attached {
            self.leave().await;
        } else {
            self.keys.erase();
            self.assigned.send_replace((Source::Alone, Arc::new(Assignments::default())));
        }
    }
}
