//! Driver of an attachment, from its saved request until its removal.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{task::JoinSet, time::timeout};
use weft_model::{AttachmentId, object::Holder};
use weft_proto::vital;

use super::router::{self, Connection, RouterError};
use super::{AttachmentManager, Intent, Progress, hold_id, sandbox::dns_key};
use crate::cluster::{Assigned, LeaderRequest, Source};
use crate::network::{desired::AssignmentIndex, reconciler::ReconcileStatus};

/// Interval at which namespaces are checked and failed steps repeated.
const TICK: Duration = Duration::from_secs(1);
/// Timeout for one request to the managers, so that other work is not delayed.
pub(super) const REQUEST_DEADLINE: Duration = Duration::from_secs(5);

impl AttachmentManager {
    /// Runs a driver for each saved attachment.
    pub async fn run(self: Arc<Self>) {
        let mut drivers = JoinSet::new();
        let mut driven = BTreeSet::new();
        let mut store = self.store.read();
        let mut assigned = self.context.assigned.clone();
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let ids: Vec<_> = store.borrow_and_update().keys().copied().collect();
            for id in ids.into_iter().filter(|id| driven.insert(*id)) {
                let manager = Arc::clone(&self);
                drivers.spawn(vital::finite("attachment", async move {
                    manager.drive(id).await;
                    id
                }));
            }
            let current = assigned.borrow_and_update().clone();
            let is_any_assigned = self.release_unknown(&current).await;
            let has_any = self.renew_claims(&current).await || is_any_assigned;
            drop(current);
            tokio::select! {
                Ok(()) = store.changed() => {}
                Ok(()) = assigned.changed() => {}
                _ = tick.tick(), if has_any => {}
                Some(ended) = drivers.join_next() => match ended {
                    Ok(id) => _ = driven.remove(&id),
                    Err(error) => tracing::error!(%error, "attachment driver failed"),
                },
            }
        }
    }

    /// Releases attachments that are assigned but unknown to this node: they were removed, or their
    /// caller disconnected before they were created. Returns whether any attachment is assigned.
    async fn release_unknown(&self, (source, assignments): &Assigned) -> bool {
        if *source != Source::Managers {
            return false;
        }
        let indexed = AssignmentIndex::new(assignments);
        // Read after the assignments, since every attachment but a device is saved before it is assigned.
        let is_unknown = |id: &&AttachmentId| {
            indexed.externals[*id].wanted_device().is_none() && !self.is_wanted(**id)
        };
        for id in indexed.externals.keys().filter(is_unknown) {
            match timeout(REQUEST_DEADLINE, self.backend.ask(&LeaderRequest::Detach(*id))).await {
                Ok(Ok(())) => {
                    tracing::info!(attachment = %id.short(), "released an unknown attachment")
                }
                Ok(Err(status)) => {
                    tracing::warn!(attachment = %id.short(), reason = status.message(), "failed to release an unknown attachment");
                }
                Err(_) => {
                    tracing::warn!(attachment = %id.short(), "timed out releasing an unknown attachment")
                }
            }
        }
        !indexed.externals.is_empty()
    }

    /// Drives an attachment until nothing of it is left.
    async fn drive(&self, id: AttachmentId) {
        if self.is_known(id).await {
            self.serve(id).await;
        }
        if let Some(intent) = self.store.get(id) {
            self.leave(&intent).await;
        }
    }

    /// Waits until the attachment is assigned. Returns false if the managers do not know it, or it
    /// is being removed.
    async fn is_known(&self, id: AttachmentId) -> bool {
        let mut assigned = self.context.assigned.clone();
        let mut store = self.store.read();
        let mut tick = tokio::time::interval(TICK);
        loop {
            match store.borrow_and_update().get(&id).map(|intent| intent.phase) {
                Some(Progress::Asking) => {}
                Some(Progress::Attached) => return true,
                Some(Progress::Leaving) | None => return false,
            }
            // Checked before the assignments, which are then newer than the end of the call.
            let called = self.calls().contains(&id);
            let (source, assignments) = assigned.borrow_and_update().clone();
            if AssignmentIndex::new(&assignments).externals.contains_key(&id) {
                self.store.advance(id, Progress::Asking, Some(Progress::Attached));
            } else if source == Source::Managers && !called {
                self.store.advance(id, Progress::Asking, None);
            }
            tokio::select! {
                Ok(()) = assigned.changed() => {}
                Ok(()) = store.changed() => {}
                _ = tick.tick() => {}
            }
        }
    }

    /// Configures the namespace and serves its DNS queries until the attachment is removed.
    async fn serve(&self, id: AttachmentId) {
        let mut assigned = self.context.assigned.clone();
        let mut status = self.context.reconciler.status();
        let mut store = self.store.read();
        let mut tick = tokio::time::interval(TICK);
        let (mut served, mut connection) = (false, Connection::default());
        loop {
            let intent = store.borrow_and_update().get(&id).cloned();
            let Some(intent) = intent.filter(|intent| intent.phase == Progress::Attached) else {
                return;
            };
            let (source, assignments) = assigned.borrow_and_update().clone();
            let indexed = AssignmentIndex::new(&assignments);
            let external = indexed.externals.get(&id);
            let external = external.filter(|it| it.device.as_ref().is_none_or(|it| !it.removed));
            let ready = external.map(|external| external.ready);
            let is_lost = source == Source::Managers && ready.is_none();
            let unknown = is_lost && (indexed.node.is_none() || !self.is_claimed(id));
            // A router that is missing is created again.
            let there =
                intent.device.is_some() || self.backend.is_there(&intent.netns, &intent.identity);
            if unknown || !there {
                tracing::info!(attachment = %id.short(), unknown, "removing the attachment: its namespace or assignment is gone");
                self.store.advance(id, Progress::Attached, Some(Progress::Leaving));
                continue;
            }
            // DNS names must be published first: a query that has waited for this daemon must not
            // be answered from an empty set.
            let published = status.borrow_and_update().seen >= assignments.revision;
            let may_open = !served && published && !is_lost;
            if may_open && (ready == Some(true) || !self.is_shrinking(&intent)) {
                served = self.report(&intent, self.open_sandbox(&intent, &indexed).await);
                if intent.sandbox.is_some() {
                    self.reconciled(|_| true).await;
                }
            }
            let mut works = served
                && !is_lost
                && is_applied(&status.borrow_and_update(), intent.holder(), assignments.revision);
            if works && intent.device.is_some() {
                works = self.serve_guest(&intent, &mut connection, &indexed).await;
            }
            if works && ready == Some(false) {
                self.confirm_ready(id).await;
            }
            tokio::select! {
                Ok(()) = assigned.changed() => {}
                Ok(()) = status.changed() => {}
                Ok(()) = store.changed() => {}
                _ = tick.tick() => {}
            }
        }
    }

    /// Whether another attachment is leaving the sandbox, and may take its holder along.
    fn is_shrinking(&self, intent: &Intent) -> bool {
        let leaves =
            |other: &Intent| other.phase == Progress::Leaving && other.holder() == intent.holder();
        self.store.read().borrow().values().any(leaves)
    }

    /// Updates the DNS settings and the connection of a guest. Returns whether it is connected.
    async fn serve_guest(
        &self,
        intent: &Intent,
        connection: &mut Connection,
        indexed: &AssignmentIndex<'_>,
    ) -> bool {
        self.context.names.update(&dns_key(intent), self.dns_client(intent, indexed));
        if intent.is_tunnel() && !self.served.is_open(intent.id).await {
            return false;
        }
        let default_route = self.has_default_route(intent, indexed);
        self.report(intent, connection.sync(intent, default_route, indexed).await)
    }

    /// Records the result of a step, and logs an error once. Returns whether it succeeded.
    fn report(&self, intent: &Intent, result: Result<(), RouterError>) -> bool {
        self.errors.send_if_modified(|errors| {
            let Err(error) = &result else { return errors.remove(&intent.id).is_some() };
            let new = errors.insert(intent.id, error.to_string()) != Some(error.to_string());
            if new {
                tracing::warn!(attachment = %intent.id.short(), %error, "failed to set up the attachment");
            }
            new
        });
        result.is_ok()
    }

    pub(super) async fn confirm_ready(&self, id: AttachmentId) {
        match timeout(REQUEST_DEADLINE, self.backend.ask(&LeaderRequest::Ready(id))).await {
            Ok(Ok(())) => {}
            Ok(Err(status)) => {
                tracing::debug!(attachment = %id.short(), reason = status.message(), "failed to confirm the attachment to the managers");
            }
            Err(_) => {
                tracing::debug!(attachment = %id.short(), "timed out confirming the attachment to the managers")
            }
        }
    }

    /// Removes the attachment from the kernel and then from the store; afterwards it is released at
    /// the managers.
    async fn leave(&self, intent: &Intent) {
        if intent.is_tunnel() {
            self.served.dropped(intent.id).await;
        }
        let hold = hold_id(intent.sandbox_id());
        let port = self.backend.find(&hold).await.ok().flatten().map(|dns| dns.port);
        let shared = self.update_sandbox(intent, port);
        if !shared {
            self.context.names.remove(&dns_key(intent));
        }
        // The reconciler removes nothing until the managers have sent their assignments.
        let mut assigned = self.context.assigned.clone();
        let _ = assigned.wait_for(|(source, _)| *source == Source::Managers).await;
        if !self.reconciled(|now| shared || !now.sandboxes.contains(&intent.holder())).await {
            return;
        }
        if !shared {
            self.backend.end(&hold).await;
        }
        if intent.device.is_some() {
            router::remove(intent).await;
        }
        self.report(intent, Ok(()));
        self.store.advance(intent.id, Progress::Leaving, None);
    }

    /// Waits for a complete new reconciliation after which `done` holds. Returns false if the
    /// reconciler has stopped.
    async fn reconciled(&self, done: impl Fn(&ReconcileStatus) -> bool) -> bool {
        let mut status = self.context.reconciler.status();
        let rounds = status.borrow_and_update().rounds;
        // The current round may have started before.
        let done = |now: &ReconcileStatus| now.rounds > rounds + 1 && done(now);
        while !done(&status.borrow_and_update()) {
            self.context.reconciler.resync();
            if status.changed().await.is_err() {
                return false;
            }
        }
        true
    }
}

/// Whether the kernel has applied the attachment with these or later assignments.
fn is_applied(status: &ReconcileStatus, holder: Holder, revision: u64) -> bool {
    status.sandboxes.contains(&holder)
        && !status.troubled.contains_key(&holder)
        && status.seen >= revision
}
