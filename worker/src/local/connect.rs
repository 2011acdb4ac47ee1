//! Connecting a container to a network and disconnecting it, and waiting for the kernel to follow.

use std::time::Duration;

use tokio::sync::{oneshot, watch};
use weft_model::{Command, ContainerId, NetworkId, Rejected, State};
use weft_model::{command::Named, object::Endpoint, object::Holder, spec::EndpointSpec};
use weft_proto::v1;

use super::calls::{known, not_found};
use super::{
    LocalEngine, choose, error::CallError, leases::on_cluster, live::Activity, store::Done,
};
use crate::cluster::LeaderRequest;

/// How long the kernel and, for cluster networks, the managers may take.
const CONNECT_DEADLINE: Duration = Duration::from_secs(20);
/// How long the data plane may take to notice a change of networks.
const SEEN_DEADLINE: Duration = Duration::from_secs(10);

impl LocalEngine {
    /// Connects a container to a network. Returns when the kernel has applied it, or at once if the
    /// container is not running.
    pub async fn connect(
        &self,
        request: Option<Named>,
        id: ContainerId,
        mut wire: v1::EndpointSpec,
        read: impl FnOnce(&v1::EndpointSpec, &State) -> Result<EndpointSpec, Rejected> + Send + 'static,
    ) -> Result<NetworkId, CallError> {
        let (name, hostname) = known(&self.state(), id)
            .map(|it| (it.spec.name.clone(), it.spec.container.hostname.clone()))?;
        let is_repeated = request.as_ref().is_some_and(|n| self.state().repeated(n).is_some());
        if !is_repeated {
            self.ensure_default_bridge("", std::slice::from_ref(&wire)).await?;
        }
        let asked: &mut [_] = if is_repeated { &mut [] } else { std::slice::from_mut(&mut wire) };
        let leased = self.lease(&name, &hostname, asked).await?;
        let granted = self.request_addresses(asked, &leased).await?;
        let (attachments, addresses) = (leased.of.clone(), granted.clone());
        let (tell, told) = oneshot::channel();
        let done = self.store.propose(request, move |state| {
            let container = known(state, id)?;
            let spec = read(&wire, state)?;
            let ifname = choose::ifname(state, container);
            let endpoint = choose::endpoint(state, &spec, &addresses, &attachments, ifname)?;
            // Fails if the caller was cancelled.
            let _ = tell.send(spec.network);
            Ok(vec![Command::Connect { container: id, spec, endpoint }])
        });
        let Done { state, .. } = self.or_release(done.await, &leased, &granted).await?;
        let container = known(&state, id)?.clone();
        let newest = || container.endpoints.last().map(|endpoint| endpoint.spec.network);
        // A repeated request is not evaluated again: use the newest endpoint.
        let network = told.await.ok().or_else(newest);
        let network = network.ok_or_else(|| not_found("network", ""))?;
        self.wait_applied(id, state.revision()).await?;
        if let Err(error) = self.sync_plugins(id).await {
            self.disconnect(None, id, network).await?;
            return Err(error.into());
        }
        let external =
            container.endpoint_on(network).filter(|endpoint| endpoint.is_on_cluster_network());
        if let Some(endpoint) = external.filter(|_| self.has_sandbox(id)) {
            let ready = LeaderRequest::Ready(endpoint.attachment);
            self.backend.ask(&ready).await.map_err(CallError::Managers)?;
        }
        Ok(network)
    }

    /// Disconnects a container from a network. Returns when the kernel has removed it.
    pub async fn disconnect(
        &self,
        request: Option<Named>,
        id: ContainerId,
        network: NetworkId,
    ) -> Result<(), CallError> {
        let before = known(&self.state(), id)?.clone();
        let leave = vec![Command::Disconnect { container: id, network }];
        let done = self.store.propose(request, move |_| Ok(leave)).await?;
        self.wait_applied(id, done.state.revision()).await?;
        self.sync_plugins(id).await?;
        let external =
            before.endpoint_on(network).filter(|endpoint| endpoint.is_on_cluster_network());
        if let Some(endpoint) = external {
            let detach = LeaderRequest::Detach(endpoint.attachment);
            self.backend.ask(&detach).await.map_err(CallError::Managers)?;
        }
        Ok(())
    }

    /// Disconnects all containers from the networks of a cluster that this node has left, because
    /// they could not start any more. Returns their names.
    pub(crate) async fn disconnect_from_cluster(&self) -> Vec<String> {
        let mut names = Vec::new();
        for container in self.state().containers() {
            let leave = |endpoint: &Endpoint| Command::Disconnect {
                container: container.id,
                network: endpoint.spec.network,
            };
            let commands = Vec::from_iter(on_cluster(container).map(leave));
            if commands.is_empty() {
                continue;
            }
            let name = &container.spec.name;
            match self.store.propose(None, move |_| Ok(commands)).await {
                Ok(_) => {
                    tracing::info!(container = name, "disconnected from the cluster's networks");
                    names.push(name.clone());
                }
                Err(error) => {
                    tracing::warn!(container = name, %error, "failed to disconnect the container");
                }
            }
        }
        names
    }

    pub(super) fn has_sandbox(&self, id: ContainerId) -> bool {
        let status = self.context.reconciler.status();
        status.borrow().sandboxes.contains(&Holder::Container(id))
    }

    /// Waits until the kernel has applied a running container's networks as of this revision.
    pub(super) async fn wait_applied(
        &self,
        id: ContainerId,
        revision: u64,
    ) -> Result<(), CallError> {
        if !self.has_sandbox(id) {
            return Ok(());
        }
        let seen = self.context.assigned.borrow().1.revision;
        let holder = Holder::Container(id);
        let applied = self.context.reconciler.wait_applied(holder, revision, CONNECT_DEADLINE);
        let gone = async {
            // The container may end meanwhile.
            let mut live = self.table.handle(id).live.subscribe();
            let _ = live.wait_for(|live| !matches!(live.phase, Activity::Up { .. })).await;
        };
        tokio::select! {
            applied = applied => applied.map_err(|reason| CallError::NotReady { reason })?,
            () = gone => return Ok(()),
        }
        let mut status = self.context.reconciler.status();
        let _ = status.wait_for(|now| now.seen >= seen).await;
        Ok(())
    }

    /// Waits until the data plane was reconciled with this revision.
    pub(super) async fn wait_reconciled(&self, revision: u64) {
        let mut status: watch::Receiver<_> = self.context.reconciler.status();
        let seen = status.wait_for(|now| now.own >= revision);
        // On a timeout the reconciler continues in the background.
        let _ = tokio::time::timeout(SEEN_DEADLINE, seen).await;
    }
}
