//! Backend of attachments: namespaces, the holders of their sockets, and the managers. Either those
//! of this host, or simulated ones.

use std::{path::Path, sync::Arc};

use async_trait::async_trait;
use tokio::sync::watch;
use tonic::Status;
use weft_identity::LiveIdentity;
use weft_proto::v1::{GetSecretRequest, Network, SecretSpec};
use weft_worker_runtime::{ContainerId, DnsSockets, Error, Holders};

use super::Routers;
use crate::cluster::{Leader, LeaderRequest, SessionStatus};
use crate::host::netns::{Identity, NetnsError, RouteOwner, inspect, is_there};

/// Sockets of a holder; `None` if simulated.
pub type Held = Option<DnsSockets>;

/// Access to the host and the managers.
#[async_trait]
pub trait AttachmentBackend: Send + Sync + 'static {
    /// Checks the namespace at `path`, which is to get an interface `ifname`, if one is given.
    fn inspect(
        &self,
        path: &Path,
        ifname: Option<&str>,
    ) -> Result<(Identity, RouteOwner), NetnsError>;

    /// Whether `path` still refers to the namespace.
    fn is_there(&self, path: &Path, identity: &Identity) -> bool;

    /// Returns the sockets of a running holder.
    async fn find(&self, id: &ContainerId) -> Result<Held, Error>;

    /// Returns the sockets in the namespace at `netns`, starting a holder if none runs.
    async fn ensure(&self, id: &ContainerId, netns: &Path) -> Result<Held, Error>;

    /// Stops a holder, if there is one.
    async fn end(&self, id: &ContainerId);

    /// Sends a request to the managers until one responds.
    ///
    /// # Errors
    /// The manager's error, or UNAVAILABLE if none responded; the request may then have taken
    /// effect.
    async fn ask(&self, ask: &LeaderRequest) -> Result<(), Status>;

    /// Reads a secret from the managers, with the errors of [`Self::ask`].
    async fn read_secret(&self, request: &GetSecretRequest) -> Result<SecretSpec, Status>;

    /// Returns the network of the cluster with this name or ID, if the managers tell of one.
    async fn network(&self, _name: &str) -> Option<Network> {
        None
    }

    /// Sets the certificate for the managers; `None` outside of a cluster.
    fn set_identity(&self, identity: Option<LiveIdentity>);

    /// Returns the client for other calls to the managers, if the host has one.
    fn leader(&self) -> Option<&Leader> {
        None
    }

    /// Returns the routers, if the host can have any.
    fn routers(&self) -> Option<&Routers> {
        None
    }
}

pub struct LiveBackend {
    holders: Holders,
    routers: Routers,
    leader: Leader,
}

impl LiveBackend {
    pub fn new(
        run_dir: &Path,
        holders: Holders,
        session_status: watch::Receiver<SessionStatus>,
    ) -> Arc<Self> {
        let routers = Routers::new(run_dir, holders.clone());
        Arc::new(Self { holders, routers, leader: Leader::new(session_status) })
    }
}

#[async_trait]
impl AttachmentBackend for LiveBackend {
    fn inspect(
        &self,
        path: &Path,
        ifname: Option<&str>,
    ) -> Result<(Identity, RouteOwner), NetnsError> {
        inspect(path, ifname)
    }

    fn is_there(&self, path: &Path, identity: &Identity) -> bool {
        is_there(path, identity)
    }

    async fn find(&self, id: &ContainerId) -> Result<Held, Error> {
        self.holders.find(id).await.map(Some)
    }

    async fn ensure(&self, id: &ContainerId, netns: &Path) -> Result<Held, Error> {
        self.holders.ensure(id, netns).await.map(Some)
    }

    async fn end(&self, id: &ContainerId) {
        self.holders.end(id).await;
    }

    async fn ask(&self, ask: &LeaderRequest) -> Result<(), Status> {
        self.leader.ask(ask).await
    }

    async fn read_secret(&self, request: &GetSecretRequest) -> Result<SecretSpec, Status> {
        self.leader.read_secret(request).await
    }

    async fn network(&self, name: &str) -> Option<Network> {
        self.leader.network(name).await.ok()?
    }

    fn set_identity(&self, identity: Option<LiveIdentity>) {
        self.leader.set_identity(identity);
    }

    fn leader(&self) -> Option<&Leader> {
        Some(&self.leader)
    }

    fn routers(&self) -> Option<&Routers> {
        Some(&self.routers)
    }
}
