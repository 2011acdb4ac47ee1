//! Service for the writable layers of this node's containers.

use std::{io, sync::Arc, time::SystemTime};

use tonic::{Request, Response, Status};
use weft_image::{
    changes::{Change, Commit, Kind, Trees},
    config::History,
    digest::Digest,
    store::Store,
};
use weft_proto::{
    v1::{self, container_layer_service_server::ContainerLayerService},
    well_known::Timestamp,
};
use weft_worker_runtime::{ContainerConfig, Image};

use super::parts::{self, Answers};
use super::refusal::{image_status, status};
use super::{Reply, RetryCache, Sources, images::parse_tag};
use crate::{images::Error, worker::Worker};

#[derive(Clone)]
pub struct LayerApi {
    sources: Sources,
    retries: Arc<RetryCache>,
}

impl LayerApi {
    pub fn new(worker: &Worker) -> Self {
        Self { sources: worker.into(), retries: Arc::default() }
    }

    async fn trees(&self, config: &ContainerConfig) -> Result<Trees, Status> {
        self.sources.embedded()?.trees(&config.id, config.image.clone()).await.map_err(status)
    }

    async fn changes(&self, config: &ContainerConfig) -> Result<Vec<Change>, Status> {
        let trees = self.trees(config).await?;
        let compare = move |_: &Store| trees.changes().map_err(unreadable);
        self.sources.images.blocking(compare).await.map_err(image_status)
    }

    /// Validates a request, and describes the new image.
    fn describe(
        &self,
        container: &ContainerConfig,
        request: v1::CommitContainerRequest,
    ) -> Result<Commit, Status> {
        let name = (!request.name.is_empty()).then(|| parse_tag(&request.name)).transpose()?;
        let own = self.sources.own(&request.container)?;
        let exposed = own.as_ref().map_or(&[][..], |own| &own.spec.expose);
        let (images, spec) = (&self.sources.images, &container.spec);
        let config = images.config_for_commit(&container.image, spec, exposed, &request.changes);
        let mut config = config.map_err(image_status)?;
        config.author = Some(request.author).filter(|author| !author.is_empty());
        let step = History {
            created: Some(Timestamp::from(SystemTime::now()).to_string()),
            created_by: spec.args.join(" "),
            comment: request.message,
            empty_layer: false,
        };
        Ok(Commit { config, step, name })
    }

    async fn create_image(&self, request: v1::CommitContainerRequest) -> Result<Digest, Status> {
        let (runtime, images) = (self.sources.embedded()?, &self.sources.images);
        let container = self.sources.config(&request.container).await?;
        let (pause, commit) = (request.pause, self.describe(&container, request)?);
        let mut trees = self.trees(&container).await?;
        // A directory has no layers to build on.
        trees.image.take_if(|_| matches!(container.image, Image::Rootfs(_)));
        let suspended = match pause {
            true => Some(runtime.suspend(&container.id).await.map_err(status)?),
            false => None,
        };
        let id = images.adding(move |store| Ok(store.commit_changes(&trees, commit)?)).await;
        drop(suspended);
        // The user may remove the only other copy of the files next.
        let synced = images.blocking(|store| Ok(store.sync()?)).await;
        synced.and(id).map_err(image_status)
    }
}

#[tonic::async_trait]
impl ContainerLayerService for LayerApi {
    type ExportStream = Answers<v1::SaveImagesResponse>;

    async fn diff(
        &self,
        request: Request<v1::DiffContainerRequest>,
    ) -> Reply<v1::DiffContainerResponse> {
        let container = self.sources.config(&request.get_ref().container).await?;
        let changes = self.changes(&container).await?.iter().map(shown).collect();
        Ok(Response::new(v1::DiffContainerResponse { changes }))
    }

    async fn export(
        &self,
        request: Request<v1::ExportContainerRequest>,
    ) -> Reply<Self::ExportStream> {
        let container = self.sources.config(&request.get_ref().container).await?;
        let all = Trees { image: None, mount_points: Vec::new(), ..self.trees(&container).await? };
        let pack =
            move |_: &Store, output: &mut dyn io::Write| all.pack(output).map_err(unreadable);
        Ok(Response::new(parts::archive(&self.sources.images, pack)))
    }

    async fn commit(
        &self,
        request: Request<v1::CommitContainerRequest>,
    ) -> Reply<v1::CommitContainerResponse> {
        // A client that disconnects must not leave the container paused.
        let (layers, request) = (self.clone(), request.into_inner());
        let created = weft_proto::task::spawn(async move {
            let commit = async {
                let id = layers.create_image(request.clone()).await?.to_string();
                Ok(v1::CommitContainerResponse { id })
            };
            layers.retries.once(&request.request_id, &request, commit).await
        });
        created.await.map_err(|_| image_status(Error::Panicked))?.map(Response::new)
    }

    async fn disk_usage(
        &self,
        _request: Request<v1::DiskUsageRequest>,
    ) -> Reply<v1::DiskUsageResponse> {
        let sizes = |store: &Store| {
            let size = |id: Digest| Some((id.to_string(), store.layer(&id).ok()?.size));
            Ok(store.layers()?.into_iter().filter_map(size).collect())
        };
        let image_layers = self.sources.images.blocking(sizes).await.map_err(image_status)?;
        let mut usage = v1::DiskUsageResponse { image_layers, ..Default::default() };
        for found in self.sources.all().await? {
            // A container may be removed at any time.
            if let Some(config) = found.config
                && let Ok(changes) = self.changes(&config).await
            {
                let size = changes.iter().fold(0, |sum, change| change.size.saturating_add(sum));
                usage.containers.insert(found.id.to_string(), size);
            }
        }
        Ok(Response::new(usage))
    }
}

fn unreadable(error: io::Error) -> Error {
    Error::Files(Arc::new(error))
}

fn shown(change: &Change) -> v1::diff_container_response::Change {
    let kind = match change.kind {
        Kind::Added => "A",
        Kind::Changed => "C",
        Kind::Deleted => "D",
    };
    let path = format!("/{}", String::from_utf8_lossy(&change.path));
    v1::diff_container_response::Change { path, kind: kind.to_owned() }
}
