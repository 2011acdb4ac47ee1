//! Service for backups of the volumes of this node.

mod backup;
mod restore;
mod unnamed;
mod users;

use std::{io, sync::Arc};

use futures::StreamExt as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};
use weft_model::error::chain;
use weft_proto::{
    convert::status::hinted,
    v1::{self, volume_backup_service_server::VolumeBackupService},
};
use weft_worker_runtime::volumes::{self, Scratch, Volumes};
use weft_worker_transfer::{Error, Progress};

use super::parts::{Answers, QUEUE};
use super::{Reply, Sources, blocking, internal};

// Both calls run in a task of their own, which notices that the client has left and cleans up.
#[tonic::async_trait]
impl VolumeBackupService for Sources {
    type BackupStream = Answers<v1::BackupVolumeResponse>;

    async fn backup(&self, request: Request<v1::BackupVolumeRequest>) -> Reply<Self::BackupStream> {
        let (to, from) = mpsc::channel(QUEUE);
        weft_proto::task::spawn(backup::Backup::new(self, request.into_inner(), to).await?.run());
        Ok(Response::new(ReceiverStream::new(from).boxed()))
    }

    async fn confirm(
        &self,
        request: Request<v1::ConfirmBackupRequest>,
    ) -> Reply<v1::ConfirmBackupResponse> {
        let name = match request.into_inner().name {
            name if name.is_empty() => weft_model::object::NodeHealth::CLUSTER_STATE.to_owned(),
            name => on_volumes(self, move |volumes| volumes.get(&name)).await?.name,
        };
        let state_dir = self.state_dir.clone();
        blocking(move || crate::host::backups::record(&state_dir, &name)).await?;
        Ok(Response::new(v1::ConfirmBackupResponse {}))
    }

    async fn restore(
        &self,
        request: Request<Streaming<v1::RestoreVolumeRequest>>,
    ) -> Reply<v1::RestoreVolumeResponse> {
        let progress = Progress::default();
        let _cancel = progress.cancel_on_drop();
        let restored =
            weft_proto::task::spawn(restore::run(self.clone(), request.into_inner(), progress));
        restored.await.map_err(internal)?.map(Response::new)
    }
}

async fn on_volumes<T: Send + 'static>(
    sources: &Sources,
    work: impl FnOnce(&Volumes) -> Result<T, volumes::Error> + Send + 'static,
) -> Result<T, Status> {
    let volumes = Volumes::new(&sources.state_dir);
    blocking(move || work(&volumes)).await?.map_err(super::volumes::status)
}

/// `without_space` is the hint for a full disk.
async fn scratch(sources: &Sources, without_space: &str) -> Result<Arc<Scratch>, Status> {
    let volumes = Volumes::new(&sources.state_dir);
    blocking(move || volumes.scratch()).await?.map(Arc::new).map_err(|error| match &error {
        volumes::Error::Io { source, .. } if is_full(source) => {
            hinted(Code::FailedPrecondition, chain(&error), Some(without_space))
        }
        _ => super::volumes::status(error),
    })
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

async fn discard(scratch: Arc<Scratch>) -> Result<(), Status> {
    blocking(move || drop(scratch)).await
}

/// `without_space` is the hint for a full disk.
fn status(error: &Error, without_space: &str) -> Status {
    let (code, hint) = match error {
        Error::NoSpace { .. } | Error::NoInodes { .. } => (Code::FailedPrecondition, without_space),
        Error::File { cause, .. } | Error::Index(cause) if is_full(cause) => {
            (Code::FailedPrecondition, without_space)
        }
        Error::Changing { .. } => (Code::Aborted, "stop it, or use --live"),
        Error::Replaced => (Code::Aborted, "run the command again"),
        Error::Mounted { .. } => (Code::FailedPrecondition, "unmount it"),
        Error::Invalid(_) | Error::Truncated => {
            (Code::InvalidArgument, "nothing was changed; try another backup")
        }
        Error::NotAnArchive => (
            Code::InvalidArgument,
            "decrypt it, or undo any compression but zstd, gzip, xz and bzip2; for other tar \
             files: weft run --rm -i -v VOLUME:/data busybox tar -xC /data <FILE",
        ),
        Error::Repacked => (
            Code::InvalidArgument,
            "use the original file, or: weft run --rm -i -v VOLUME:/data busybox tar -xC / <FILE",
        ),
        Error::LongWindow => {
            (Code::InvalidArgument, "zstd -dc --long=31 FILE | weft volume restore VOLUME")
        }
        Error::Version(_) => (Code::FailedPrecondition, "upgrade the node"),
        Error::Cancelled | Error::Stream(_) => return Status::cancelled(error.to_string()),
        Error::TooDeep | Error::File { .. } | Error::Index(_) | Error::Peer(_) => {
            return Status::failed_precondition(error.to_string());
        }
    };
    hinted(code, error.to_string(), Some(hint))
}
