//! Addresses on cluster networks, for containers of this node.
//!
//! The managers own the networks and assign their addresses. They are asked before the container is
//! saved, with an attachment ID generated here. After a crash, attachments without a container are
//! released.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use weft_model::{
    AttachmentId, Container, Network, NetworkId, Rejected,
    object::{Endpoint, Wanted},
};
use weft_proto::v1::{AttachForeignRequest, EndpointSpec};

use super::named::{ambiguous, is_exact_match, prefers_local};
use super::{LocalEngine, error::CallError, live::Activity};
use crate::{attach::Containers, cluster::LeaderRequest, network::desired::AssignmentIndex};

/// How long the managers may take to assign addresses.
const DEADLINE: Duration = Duration::from_secs(20);

/// Requested attachments that are not yet in the state.
pub(super) type Leases = Mutex<BTreeSet<AttachmentId>>;

/// Attachments obtained by one call, by network.
pub struct Leased<'a> {
    local: &'a LocalEngine,
    pub(super) of: BTreeMap<NetworkId, AttachmentId>,
}

impl Drop for Leased<'_> {
    fn drop(&mut self) {
        // The state now lists their containers.
        self.local.leases.lock().retain(|id| !self.of.values().any(|own| own == id));
    }
}

impl Containers for LocalEngine {
    fn holds(&self, id: AttachmentId) -> bool {
        // Checks the state last: a lease ends only when the container is in the state.
        let is_leased = self.leases.lock().contains(&id);
        is_leased
            || self.state().containers().any(|it| it.endpoints.iter().any(|e| e.attachment == id))
    }

    fn keeps(&self, id: AttachmentId) -> bool {
        let state = self.state();
        let owner = state.containers().find(|it| on_cluster(it).any(|own| own.attachment == id));
        owner.is_some_and(|container| {
            let handle = self.table.handle(container.id);
            let is_removing = matches!(handle.live.borrow().phase, Activity::Removing);
            container.wanted != Wanted::Removed && !is_removing
        })
    }
}

impl LocalEngine {
    /// Requests addresses for those of `wanted` that are cluster networks, and replaces their names
    /// by IDs.
    ///
    /// # Errors
    /// If the managers reject the request; nothing is then held.
    pub async fn lease<'a>(
        &'a self,
        name: &str,
        hostname: &str,
        wanted: &mut [EndpointSpec],
    ) -> Result<Leased<'a>, CallError> {
        let mut leased = Leased { local: self, of: BTreeMap::new() };
        for endpoint in wanted {
            let own = self.store.state().network_named(&endpoint.network).cloned();
            let whole =
                |own: &Arc<Network>| is_exact_match(own.id, &own.spec.name, &endpoint.network);
            let whole = own.as_ref().is_ok_and(whole);
            if whole || !self.is_member() {
                own?;
                continue;
            }
            match self.lease_named(name, hostname, endpoint, own).await {
                Ok(Some((network, attachment))) => {
                    endpoint.network = network.to_string();
                    leased.of.insert(network, attachment);
                }
                Ok(None) => {}
                Err(error) => {
                    self.release_leases(&leased).await;
                    return Err(error);
                }
            }
        }
        Ok(leased)
    }

    /// Requests an address on the cluster network of that name. Returns `None` if there is none and
    /// the name is the beginning of the ID of `own`.
    async fn lease_named(
        &self,
        name: &str,
        hostname: &str,
        endpoint: &EndpointSpec,
        own: Result<Arc<Network>, Rejected>,
    ) -> Result<Option<(NetworkId, AttachmentId)>, CallError> {
        let word = &endpoint.network;
        let (network, attachment) = match (self.lease_one(name, hostname, endpoint).await, &own) {
            (Ok(got), _) => got,
            (Err(CallError::Managers(status)), Ok(_)) if prefers_local(&status, word) => {
                return Ok(None);
            }
            (Err(error), Ok(_) | Err(Rejected::NotFound { .. })) => return Err(error),
            // Ambiguous on this node, and unknown to the cluster.
            (Err(_), Err(several)) => return Err(several.clone().into()),
        };
        let assigned = self.context.assigned.borrow().1.clone();
        let shared =
            AssignmentIndex::new(&assigned).networks.get(&network).map(|item| item.name.clone());
        let shared = shared.unwrap_or_default();
        if is_exact_match(network, &shared, word) || matches!(own, Err(Rejected::NotFound { .. })) {
            return Ok(Some((network, attachment)));
        }
        self.detach(attachment).await;
        self.leases.lock().remove(&attachment);
        let own = own?;
        let several = [(own.id, own.spec.name.as_str()), (network, shared.as_str())];
        Err(ambiguous(word, &several).into())
    }

    pub(super) fn is_member(&self) -> bool {
        !matches!(self.context.assigned.borrow().0, crate::cluster::Source::Alone)
    }

    async fn lease_one(
        &self,
        name: &str,
        hostname: &str,
        endpoint: &EndpointSpec,
    ) -> Result<(NetworkId, AttachmentId), CallError> {
        let attachment = AttachmentId::from_bytes(rand::random());
        let request = AttachForeignRequest {
            id: attachment.to_string(),
            network: endpoint.network.clone(),
            name: name.to_owned(),
            hostname: hostname.to_owned(),
            aliases: endpoint.aliases.clone(),
            service: String::new(),
            addresses: endpoint.addresses.clone(),
        };
        self.leases.lock().insert(attachment);
        let asked = self.backend.ask(&LeaderRequest::Attach(request)).await;
        let known = match asked {
            Ok(()) => self.assigned_network(attachment).await,
            Err(status) => Err(CallError::Managers(status)),
        };
        if known.is_err() {
            // If the managers have created it anyway, the attachment manager releases it.
            self.leases.lock().remove(&attachment);
        }
        known.map(|network| (network, attachment))
    }

    async fn assigned_network(&self, attachment: AttachmentId) -> Result<NetworkId, CallError> {
        let mut assigned = self.context.assigned.clone();
        let network = async {
            loop {
                let now = assigned.borrow_and_update().1.clone();
                if let Some(endpoint) = AssignmentIndex::new(&now).endpoints.get(&attachment) {
                    return Some(endpoint.network);
                }
                assigned.changed().await.ok()?;
            }
        };
        let network = tokio::time::timeout(DEADLINE, network).await.ok().flatten();
        let reason = || "timed out waiting for the managers".to_owned();
        network.ok_or_else(|| CallError::NotReady { reason: reason() })
    }

    /// Releases attachments that are not needed after all.
    pub(super) async fn release_leases(&self, leased: &Leased<'_>) {
        for attachment in leased.of.values() {
            self.detach(*attachment).await;
        }
    }

    pub(super) async fn detach(&self, attachment: AttachmentId) {
        if let Err(status) = self.backend.ask(&LeaderRequest::Detach(attachment)).await {
            // The attachment manager releases it later.
            let (id, reason) = (attachment.short(), status.message());
            tracing::warn!(attachment = %id, reason, "failed to release the attachment, trying again later");
        }
    }

    /// Waits until the data plane knows the container's addresses on cluster networks.
    pub(super) async fn wait_for_addresses(&self, container: &Container) -> Result<(), CallError> {
        for endpoint in on_cluster(container) {
            self.assigned_network(endpoint.attachment).await?;
        }
        let revision = self.context.assigned.borrow().1.revision;
        let mut status = self.context.reconciler.status();
        let seen = status.wait_for(|now| now.seen >= revision);
        // On a timeout, the check of the container's own network reports the error.
        let _ = tokio::time::timeout(DEADLINE, seen).await;
        Ok(())
    }
}

/// Returns the endpoints of a container on networks of the cluster.
pub(super) fn on_cluster(container: &Container) -> impl Iterator<Item = &Endpoint> {
    container.endpoints.iter().filter(|endpoint| endpoint.is_on_cluster_network())
}
