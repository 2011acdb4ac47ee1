//! API services of a node for its own containers, which need no manager: [`ContainerApi`],
//! [`ImageApi`], [`VolumeApi`], [`AttachmentApi`] and [`NetworkApi`] for operators, [`AgentApi`] for
//! managers.
//!
//! [`find`] finds a container, [`describe`] shows containers of tasks and [`own`] those of this
//! node alone, [`actions`] stops and kills containers and runs commands, [`logs`], [`exec`] and
//! [`attach`] stream bytes, [`refusal`] converts the runtime's errors to statuses. Callers were
//! authorized before they reach these services.

mod actions;
mod agent;
mod attach;
mod attachments;
mod containers;
mod describe;
mod devices;
mod edge;
mod events;
mod exec;
mod faults;
mod find;
mod image_peer;
mod images;
mod layers;
mod logs;
mod networks;
mod own;
mod parts;
mod plugins;
mod port_forward;
mod refusal;
mod retries;
mod runtime;
mod trace;
mod traffic;
mod volume_backup;
mod volume_homes;
mod volume_peer;
mod volumes;

use std::{path::PathBuf, sync::Arc};

use tokio::sync::watch;
use tonic::{Code, Status};
use weft_model::{Container, Rejected};
use weft_proto::convert::status::{hinted, refused};
use weft_worker_runtime::{ContainerConfig, Embedded, Found, Runtime};

pub use agent::{AgentApi, Gather, doctor_finding};
pub use attachments::AttachmentApi;
pub use containers::ContainerApi;
pub use devices::GatewayApi;
pub use events::EventApi;
pub use image_peer::ImagePeerApi;
pub use images::ImageApi;
pub use layers::LayerApi;
pub use networks::NetworkApi;
pub use plugins::PluginApi;
pub use retries::RetryCache;
pub use runtime::RuntimeApi;
pub use volumes::VolumeApi;

use crate::{
    cluster::Assigned, containers::health::HealthRegistry, local::LocalEngine,
    network::links::Links, network::reconciler::ReconcileStatus, usage::Usage, worker::Worker,
};

#[derive(Clone)]
pub struct Sources {
    pub runtime: Arc<dyn Runtime>,
    /// Assignments of the managers, or the last saved ones if no manager is reachable.
    pub assigned: watch::Receiver<Assigned>,
    pub reconcile_status: watch::Receiver<ReconcileStatus>,
    /// State directory of the worker, where the runtime keeps its files.
    pub state_dir: PathBuf,
    /// Containers and networks of the node itself; `None` in simulations.
    pub local: Option<Arc<LocalEngine>>,
    pub images: Arc<crate::images::Images>,
    pub health: Arc<HealthRegistry>,
    /// Encrypted links; `None` in simulations.
    pub links: Option<Links>,
    /// Other firewalls of the host; `None` in simulations.
    pub firewalls: Option<Arc<crate::network::firewall::Firewalls>>,
    /// `None` in simulations.
    pub faults: Option<Arc<crate::network::faults::Faults>>,
    /// `None` in simulations.
    pub traffic: Option<Arc<crate::network::traffic::Traffic>>,
}

impl From<&Worker> for Sources {
    fn from(worker: &Worker) -> Self {
        Self {
            runtime: worker.runtime(),
            assigned: worker.assigned(),
            reconcile_status: worker.dataplane_status(),
            state_dir: worker.state_dir().to_owned(),
            local: worker.local(),
            images: worker.images(),
            health: worker.health(),
            links: worker.links(),
            firewalls: worker.firewalls().cloned(),
            faults: worker.faults().cloned(),
            traffic: worker.traffic().cloned(),
        }
    }
}

impl Sources {
    async fn all(&self) -> Result<Vec<Found>, Status> {
        self.runtime.list().await.map_err(refusal::status)
    }

    /// Returns what the containers of this node use.
    async fn usage(&self) -> Result<Usage, Status> {
        let state = self.local.as_ref().map(|local| local.state());
        Usage::collect(&*self.runtime, state.as_deref()).await.map_err(refusal::status)
    }

    fn local(&self) -> Result<&Arc<LocalEngine>, Status> {
        self.local.as_ref().ok_or_else(simulated)
    }

    /// Finds a container of the node itself. Returns `None` if the text may mean a task's
    /// container.
    fn own(&self, text: &str) -> Result<Option<Arc<Container>>, Status> {
        let Some(local) = &self.local else { return Ok(None) };
        match local.find(text) {
            Ok(container) => Ok(Some(container)),
            Err(Rejected::NotFound { .. }) => Ok(None),
            Err(other) => Err(refused(&other)),
        }
    }

    /// Finds a container of the node itself, and rejects those of tasks.
    async fn require_own(&self, text: &str) -> Result<(Arc<LocalEngine>, Arc<Container>), Status> {
        let local = Arc::clone(self.local()?);
        if let Some(container) = self.own(text)? {
            return Ok((local, container));
        }
        let found = self.find_container(text).await?;
        let name = found.config.map_or_else(|| found.id.to_string(), |config| config.name);
        let text = format!("container {name} is managed by a service");
        Err(hinted(Code::FailedPrecondition, text, Some("weft service update, weft service rm")))
    }

    fn embedded(&self) -> Result<&Embedded, Status> {
        self.runtime.embedded().ok_or_else(simulated)
    }

    /// Returns the configuration of any container, also of one that was never started.
    async fn config(&self, text: &str) -> Result<ContainerConfig, Status> {
        if let Some(container) = self.own(text)? {
            return self.local()?.files_of(&container).map_err(own::status);
        }
        let config = self.find_container(text).await?.config;
        config.ok_or_else(|| Status::failed_precondition("the container is incomplete"))
    }

    async fn find_container(&self, text: &str) -> Result<Found, Status> {
        let mut all = self.all().await?;
        if let Some(own) = self.own(text)? {
            let id = own.id.to_string();
            let at = all.iter().position(|found| found.id.as_str() == id);
            return at.map(|at| all.swap_remove(at)).ok_or_else(|| {
                let text = format!("container {} has never been started", own.spec.name);
                let hint = format!("weft start {}", own.spec.name);
                hinted(Code::FailedPrecondition, text, Some(&hint))
            });
        }
        let candidates: Vec<_> = all.iter().map(find::Candidate::of).collect();
        let at = find::find(text, &candidates).map_err(|error| error.status())?;
        Ok(all.swap_remove(at))
    }
}

type Reply<T> = Result<tonic::Response<T>, Status>;

fn internal(error: impl ToString) -> Status {
    Status::internal(error.to_string())
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    weft_proto::task::spawn_blocking(work).await.map_err(internal)
}

fn simulated() -> Status {
    Status::unimplemented("not supported on a simulated node")
}
