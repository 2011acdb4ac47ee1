//! The complete worker. Stopping it leaves containers and kernel objects unchanged.

mod membership;
mod start;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};

use tokio::{sync::watch, task::JoinSet};
use weft_model::{object::NodeDescription, spec::PublishMode};
use weft_worker_runtime::{Runtime, volumes::Volumes};

pub use self::membership::Membership;
pub use self::start::{Config, StartError};
use crate::agent::keys::KeyStore;
use crate::attach::AttachmentManager;
use crate::cluster::{Assigned, SessionStatus};
use crate::history::History;
use crate::images::Images;
use crate::local::LocalEngine;
use crate::network::reconciler::ReconcileStatus;
use crate::network::tunnel::Choice;
use crate::{
    agent::{cache::Cache, report::ReportQueue, run_key::RunKey},
    containers::{clients::Clients, context::Context, health::HealthRegistry},
    network::{
        desired::AssignmentIndex, drivers::NetworkDrivers, edge::SharedPort, faults::Faults,
        firewall::Firewalls, links::Links, resolver::Resolver, traffic::Traffic,
    },
    plugins::{Plugins, volumes::VolumeDrivers},
};

/// The worker. Dropping it ends its tasks, but leaves containers, links and DNS sockets unchanged.
pub struct Worker {
    context: Arc<Context>,
    state_dir: PathBuf,
    run_key: RunKey,
    cache: Cache,
    reports: Arc<ReportQueue>,
    assigned: watch::Sender<Assigned>,
    session_status: watch::Sender<SessionStatus>,
    attachments: Arc<AttachmentManager>,
    local: Option<Arc<LocalEngine>>,
    keys: Arc<KeyStore>,
    links: Option<Links>,
    firewalls: Option<Arc<Firewalls>>,
    shared_port: Option<Arc<SharedPort>>,
    history: History,
    lost: Vec<PathBuf>,
    running: tokio::sync::Mutex<JoinSet<()>>,
    session: tokio::sync::Mutex<JoinSet<()>>,
}

impl Worker {
    /// Returns `None` in simulations.
    pub fn shared_port(&self) -> Option<&Arc<SharedPort>> {
        self.shared_port.as_ref()
    }

    /// Returns the host's other firewalls; `None` in simulations.
    pub fn firewalls(&self) -> Option<&Arc<Firewalls>> {
        self.firewalls.as_ref()
    }

    /// Returns the faults of this node; `None` in simulations.
    pub fn faults(&self) -> Option<&Arc<Faults>> {
        self.context.reconciler.faults.as_ref()
    }

    /// Returns `None` in simulations.
    pub fn traffic(&self) -> Option<&Arc<Traffic>> {
        self.context.reconciler.traffic.as_ref()
    }

    pub fn history(&self) -> History {
        self.history.clone()
    }

    pub fn images(&self) -> Arc<Images> {
        Arc::clone(&self.context.images)
    }

    /// Returns the files of containers that are missing from this node's log.
    pub fn lost(&self) -> Vec<PathBuf> {
        self.lost.iter().filter(|files| files.exists()).cloned().collect()
    }

    /// Enables or disables encryption of the files for the daemon's next start. A manager with
    /// autolock must not store them unencrypted.
    pub fn encrypt(&self, wanted: bool) -> std::io::Result<()> {
        if self.run_key.encrypts() != wanted {
            self.run_key.set(wanted)?;
            self.cache.encrypt()?;
            self.keys.encrypt()?;
            self.run_key.settle();
        }
        Ok(())
    }

    pub fn session_status(&self) -> watch::Receiver<SessionStatus> {
        self.session_status.subscribe()
    }

    pub fn dataplane_status(&self) -> watch::Receiver<ReconcileStatus> {
        self.context.reconciler.status()
    }

    pub fn plugins(&self) -> Plugins {
        self.context.plugins.clone()
    }

    pub fn drivers(&self) -> Arc<NetworkDrivers> {
        Arc::clone(&self.context.drivers)
    }

    pub fn volume_drivers(&self) -> VolumeDrivers {
        self.context.volume_drivers.clone()
    }

    pub fn volumes(&self) -> &Volumes {
        &self.context.volumes
    }

    /// Returns the published ports in ingress mode that this node cannot bind. A port in host mode
    /// fails its task instead. Port 443 also stands for the routes.
    pub fn unavailable_ports(&self) -> BTreeSet<String> {
        let unavailable = self.dataplane_status().borrow().unavailable_ports.clone();
        let unserved = self.dataplane_status().borrow().edge_error.is_some();
        let routes = unserved.then(|| format!("{}/tcp", weft_model::spec::HTTPS_PORT));
        if unavailable.is_empty() {
            return BTreeSet::from_iter(routes);
        }
        let assigned = Arc::clone(&self.assigned.borrow().1);
        let endpoints = AssignmentIndex::new(&assigned).endpoints;
        let ports = endpoints.values().flat_map(|endpoint| &endpoint.ports);
        ports
            .filter(|it| it.mode == PublishMode::Ingress && unavailable.contains_key(&it.key()))
            .map(ToString::to_string)
            .chain(routes)
            .collect()
    }

    pub fn assigned(&self) -> watch::Receiver<Assigned> {
        self.assigned.subscribe()
    }

    pub fn runtime(&self) -> Arc<dyn Runtime> {
        Arc::clone(&self.context.runtime)
    }

    pub fn names(&self) -> Arc<Resolver> {
        Arc::clone(&self.context.names)
    }

    pub fn attachments(&self) -> Arc<AttachmentManager> {
        Arc::clone(&self.attachments)
    }

    /// Returns the engine for the node's own containers and networks.
    pub fn local(&self) -> Option<Arc<LocalEngine>> {
        self.local.clone()
    }

    /// Returns the names of the node's own networks, as its description has them.
    pub fn network_names(&self) -> BTreeSet<String> {
        let state = self.local.as_ref().map(|local| local.state());
        let networks = state.iter().flat_map(|state| state.networks());
        networks
            .take(NodeDescription::NETWORKS_MAX)
            .map(|it| it.spec.name.to_ascii_lowercase())
            .collect()
    }

    pub fn health(&self) -> Arc<HealthRegistry> {
        Arc::clone(&self.context.health)
    }

    pub(crate) fn clients(&self) -> Clients {
        self.context.clients.clone()
    }

    pub fn wireguard(&self) -> Choice {
        self.keys.end().borrow().choice.clone()
    }

    /// Returns the source of the encrypted links' status; `None` in simulations.
    pub fn links(&self) -> Option<Links> {
        self.links.clone()
    }

    pub fn state_dir(&self) -> &Path {
        &self.state_dir
    }

    /// Ends all loops in order, before the process exits. The kernel is not changed.
    pub async fn shutdown(&self) {
        self.session.lock().await.shutdown().await;
        self.running.lock().await.shutdown().await;
        self.context.images.sync().await;
        if let Some(traffic) = self.traffic() {
            traffic.save();
        }
        self.context.names.stop_if_spare().await;
    }
}
