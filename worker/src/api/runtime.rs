//! Service for the processes, resources and files of this node's containers.

mod stats;
mod top;

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::{Request, Response, Status, Streaming};
use weft_proto::{
    Message as _,
    convert::{status::refused, usage, value},
    v1::{self, runtime_service_server::RuntimeService},
};
use weft_worker_runtime::{CopyAction, Copying};

use super::{
    Reply, RetryCache, Sources, blocking, containers::run_detached, internal, refusal::status,
};
use crate::{history::History, plugins::volumes::VolumeDrivers, worker::Worker};

/// Maximum size of a part of an archive: the capacity of a pipe.
const PART: usize = 64 << 10;

pub struct RuntimeApi {
    sources: Sources,
    volume_drivers: VolumeDrivers,
    history: History,
    retries: RetryCache,
}

impl RuntimeApi {
    pub fn new(worker: &Worker) -> Self {
        let (volume_drivers, history) = (worker.volume_drivers(), worker.history());
        Self { sources: worker.into(), volume_drivers, history, retries: RetryCache::default() }
    }

    async fn set_paused(
        &self,
        request: &v1::PauseContainerRequest,
        paused: bool,
    ) -> Reply<v1::PauseContainerResponse> {
        let change = async {
            let found = self.sources.find_container(&request.container).await?;
            self.sources.embedded()?.set_paused(&found.id, paused).await.map_err(status)?;
            Ok(v1::PauseContainerResponse {})
        };
        self.retries.once(&request.request_id, request, change).await.map(Response::new)
    }

    async fn copy(&self, action: CopyAction, at: v1::ContainerPath) -> Result<Copying, Status> {
        if at.path.is_empty() || at.path.len() >= libc::PATH_MAX as usize {
            return Err(Status::invalid_argument("the path must have 1 to 4095 bytes"));
        }
        let config = self.sources.config(&at.container).await?;
        let runs = self.sources.runtime.status(&config.id).await.is_ok_and(|it| it.pid.is_some());
        let volumes = self.volume_drivers.borrow_all(if runs { &[] } else { &config.spec.mounts });
        let volumes = volumes.await.map_err(|error| refused(&error.into()))?;
        self.sources.embedded()?.copy(config, action, at.path, volumes).await.map_err(status)
    }
}

#[tonic::async_trait]
impl RuntimeService for RuntimeApi {
    type CopyFromStream = BoxStream<'static, Result<v1::CopyFromResponse, Status>>;

    async fn pause(
        &self,
        request: Request<v1::PauseContainerRequest>,
    ) -> Reply<v1::PauseContainerResponse> {
        self.set_paused(request.get_ref(), true).await
    }

    async fn unpause(
        &self,
        request: Request<v1::PauseContainerRequest>,
    ) -> Reply<v1::PauseContainerResponse> {
        self.set_paused(request.get_ref(), false).await
    }

    async fn rename(
        &self,
        request: Request<v1::RenameContainerRequest>,
    ) -> Reply<v1::RenameContainerResponse> {
        let request = request.get_ref();
        let rename = async {
            let (local, own) = self.sources.require_own(&request.container).await?;
            let name = request.name.trim_start_matches('/').to_owned();
            run_detached(async move { local.rename(own.id, name).await }).await?;
            Ok(v1::RenameContainerResponse {})
        };
        self.retries.once(&request.request_id, request, rename).await.map(Response::new)
    }

    async fn update(
        &self,
        request: Request<v1::UpdateContainerRequest>,
    ) -> Reply<v1::UpdateContainerResponse> {
        let request = request.get_ref();
        let update = async {
            let (local, own) = self.sources.require_own(&request.container).await?;
            let changes = request.clone();
            run_detached(async move { local.update(own.id, changes).await }).await?;
            Ok(v1::UpdateContainerResponse {})
        };
        self.retries.once(&request.request_id, request, update).await.map(Response::new)
    }

    async fn top(&self, request: Request<v1::TopRequest>) -> Reply<v1::TopResponse> {
        let v1::TopRequest { container, ps_args } = request.into_inner();
        let found = self.sources.find_container(&container).await?;
        let pids = self.sources.embedded()?.processes(&found.id).map_err(status)?;
        blocking(move || top::table(&pids, &ps_args)).await?.map(Response::new)
    }

    async fn stats(&self, request: Request<v1::StatsRequest>) -> Reply<v1::StatsResponse> {
        let chosen = stats::choose(&self.sources, &request.get_ref().containers).await?;
        let runtime = self.sources.embedded()?.clone();
        let stats = blocking(move || stats::measure(&runtime, chosen)).await?;
        Ok(Response::new(v1::StatsResponse { stats }))
    }

    async fn history(
        &self,
        request: Request<v1::UsageHistoryRequest>,
    ) -> Reply<v1::UsageHistoryResponse> {
        let v1::UsageHistoryRequest { ids, newest } = request.get_ref();
        let series = self.history.series(ids, if *newest { 1 } else { usage::POINTS });
        let interval = Some(value::duration(usage::INTERVAL));
        Ok(Response::new(v1::UsageHistoryResponse { interval, series }))
    }

    async fn stat_path(&self, request: Request<v1::ContainerPath>) -> Reply<v1::PathStat> {
        let copying = self.copy(CopyAction::Stat, request.into_inner()).await?;
        let bytes = copying.finish().await.map_err(status)?;
        v1::PathStat::decode(&bytes[..]).map(Response::new).map_err(internal)
    }

    async fn copy_from(&self, request: Request<v1::ContainerPath>) -> Reply<Self::CopyFromStream> {
        let copying = self.copy(CopyAction::Pack, request.into_inner()).await?;
        Ok(Response::new(stream::try_unfold(copying, next_part).boxed()))
    }

    async fn copy_to(
        &self,
        request: Request<Streaming<v1::CopyToRequest>>,
    ) -> Reply<v1::CopyToResponse> {
        let mut parts = request.into_inner();
        let mut part = parts.message().await?;
        let directory = part.as_mut().and_then(|first| first.directory.take()).unwrap_or_default();
        let mut copying = self.copy(CopyAction::Unpack, directory).await?;
        // A write fails if the helper has failed, and `finish` has the reason.
        while let (Some(input), Some(now)) = (&mut copying.helper.stdin, part)
            && input.write_all(&now.data).await.is_ok()
        {
            part = parts.message().await?;
        }
        copying.finish().await.map_err(status)?;
        Ok(Response::new(v1::CopyToResponse {}))
    }
}

async fn next_part(
    mut copying: Copying,
) -> Result<Option<(v1::CopyFromResponse, Copying)>, Status> {
    let mut data = Vec::with_capacity(PART);
    if let Some(output) = &mut copying.helper.stdout
        && output.read_buf(&mut data).await? > 0
    {
        return Ok(Some((v1::CopyFromResponse { data }, copying)));
    }
    copying.finish().await.map(|_| None).map_err(status)
}
