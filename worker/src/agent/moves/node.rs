//! What a node has at hand for a move: the assignments, the managers, its disk and its containers.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use tonic::{Code, Status};
use weft_model::{assignments::MoveItem, id::MoveId, object::MoveStage, spec::Mount};
use weft_proto::v1::{self, volume_move_service_client::VolumeMoveServiceClient};
use weft_worker_runtime::{
    self as runtime, Phase, Runtime, chain, labels,
    volumes::{self, Volumes},
};
use weft_worker_transfer as transfer;

use crate::{
    cluster::{Assigned, Leader},
    containers::{context::Context, host_paths},
};

const RETRY: Duration = Duration::from_secs(1);
/// Time for a path of the host to answer. A move that waits holds up the other moves of its nodes,
/// and a plan waits 8 s for this check.
const PATH_PATIENCE: Duration = Duration::from_secs(5);
/// Space that a move leaves free: a manager refuses all changes below 64 MiB.
const RESERVE: u64 = 80 << 20;

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// Another attempt may succeed.
    #[error("the connection to the source has failed: {0}")]
    Connection(String),
    #[error("{0}")]
    Other(String),
    #[error("{}", chain(.0))]
    Volume(#[from] volumes::Error),
    #[error("{}", chain(.0))]
    Runtime(#[from] runtime::Error),
    #[error(transparent)]
    Thread(#[from] tokio::task::JoinError),
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::FailedPrecondition | Code::Unimplemented => {
                Self::Other(status.message().to_owned())
            }
            _ => Self::Connection(status.message().to_owned()),
        }
    }
}

impl From<transfer::Error> for Failure {
    fn from(error: transfer::Error) -> Self {
        match error {
            transfer::Error::Stream(error) => Self::Connection(error.to_string()),
            transfer::Error::Peer(error) => Self::Other(format!("on the source: {error}")),
            other => Self::Other(format!("on the target: {other}")),
        }
    }
}

/// This node's part in one move. Its work is dropped when the move leaves the assignments.
pub(super) struct Part {
    pub context: Arc<Context>,
    pub managers: Arc<Leader>,
    pub id: MoveId,
    /// The move when this run of the daemon first heard of it.
    pub item: Arc<MoveItem>,
}

impl Part {
    fn item_in(&self, (_, assignments): &Assigned) -> Option<Arc<MoveItem>> {
        assignments.moves().find(|(id, _)| *id == self.id).map(|(_, item)| Arc::clone(item))
    }

    pub fn current(&self) -> Arc<MoveItem> {
        self.item_in(&self.context.assigned.borrow()).unwrap_or_else(|| Arc::clone(&self.item))
    }

    /// Returns the stage of the move once it is this or a later one.
    pub async fn wait_for(&self, least: MoveStage) -> MoveStage {
        let mut assigned = self.context.assigned.clone();
        loop {
            let stage = self.item_in(&assigned.borrow_and_update()).map(|item| item.stage);
            if let Some(stage) = stage.filter(|stage| *stage >= least) {
                return stage;
            }
            if assigned.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    pub async fn reach(&self, stage: MoveStage, progress: Option<v1::MoveProgress>) {
        tracing::info!(id = self.id.short(), state = stage.word(), "move of volumes has advanced");
        let state = stage.word().to_owned();
        self.report(v1::ReportMoveRequest { state, progress, ..Default::default() }).await;
    }

    pub async fn fail(&self, error: &Failure) {
        tracing::warn!(id = self.id.short(), %error, "failed to move volumes to this node");
        self.report(v1::ReportMoveRequest { error: error.to_string(), ..Default::default() }).await;
    }

    /// Returns when the managers have the report. They ignore one that is repeated or late.
    pub async fn report(&self, request: v1::ReportMoveRequest) {
        let request = &v1::ReportMoveRequest { id: self.id.to_string(), ..request };
        let call = |channel| async move {
            VolumeMoveServiceClient::new(channel).report(request.clone()).await
        };
        while let Err(status) = self.managers.call_any(call).await {
            tracing::warn!(error = status.message(), "failed to report on the move of a volume");
            tokio::time::sleep(RETRY).await;
        }
    }
}

pub(super) async fn on_disk<T: Send + 'static, E: Into<Failure> + Send + 'static>(
    context: &Context,
    work: impl FnOnce(&Volumes) -> Result<T, E> + Send + 'static,
) -> Result<T, Failure> {
    let volumes = context.volumes.clone();
    weft_proto::task::spawn_blocking(move || work(&volumes)).await?.map_err(Into::into)
}

/// Returns the bytes that arriving volumes may take.
pub(crate) fn free_space(volumes: &Volumes) -> io::Result<u64> {
    let disk = nix::sys::statvfs::statvfs(&volumes.disk())?;
    Ok(disk.blocks_available().saturating_mul(disk.fragment_size()).saturating_sub(RESERVE))
}

/// Checks that this node has the paths that the arriving services need.
pub(crate) async fn check_paths(paths: &BTreeMap<String, String>) -> Result<(), String> {
    for (path, service) in paths {
        let error = match tokio::time::timeout(PATH_PATIENCE, host_paths::answered(path)).await {
            Ok(None) => continue,
            Ok(Some(error)) => error,
            Err(_) => "its file system does not answer".to_owned(),
        };
        return Err(format!("service {service} needs {path} on the target: {error}"));
    }
    Ok(())
}

/// Returns the name of a running container that mounts a volume; one of a task only with `tasks`.
pub(crate) async fn running_user(
    runtime: &dyn Runtime,
    volume: &str,
    tasks: bool,
) -> Result<Option<String>, runtime::Error> {
    let all = runtime.list().await?.into_iter();
    let running = all.filter(|it| matches!(it.status.phase, Phase::Starting | Phase::Running));
    let user = running.filter_map(|found| found.config).find(|config| {
        let mut mounts = config.spec.mounts.iter();
        (tasks || !config.spec.labels.contains_key(labels::SERVICE_ID))
            && mounts.any(|mount| matches!(mount, Mount::Volume { name, .. } if name == volume))
    });
    Ok(user.map(|config| config.name))
}
