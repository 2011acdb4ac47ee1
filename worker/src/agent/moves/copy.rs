//! The copy of one volume, over a call that stays open from the first pass to the last.

use std::{path::PathBuf, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::task::{JoinSet, spawn_blocking};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use weft_proto::v1::{self, volume_peer_service_client::VolumePeerServiceClient};
use weft_worker_transfer::{self as transfer, Counts, Pass, Pipe, Progress, Target};

use super::node::{Failure, Part};

/// Minimum time between two reports of progress. Each is an entry in the managers' log.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) type Peer = VolumePeerServiceClient<Channel>;

pub(super) struct VolumeCopy {
    target: Arc<Mutex<Target<Pipe>>>,
    progress: Progress,
    passes: Vec<Counts>,
    /// Passes the source's bytes on. Its end also ends a pass that is going on.
    _receiver: JoinSet<()>,
}

impl VolumeCopy {
    pub async fn open(
        part: &Part,
        mut peer: Peer,
        volume: &str,
        directory: PathBuf,
    ) -> Result<Self, Failure> {
        let (pipe, arriving, leaving) = transfer::pipe();
        let (move_id, volume) = (part.id.to_string(), volume.to_owned());
        let first = v1::PullVolumeRequest { move_id, volume, ..Default::default() };
        let rest = ReceiverStream::new(leaving)
            .map(|data| v1::PullVolumeRequest { data: data.into(), ..Default::default() });
        let mut answers = peer.pull(stream::iter([first]).chain(rest)).await?.into_inner();
        let (progress, mut _receiver) = (Progress::default(), JoinSet::new());
        let cancel = progress.cancel_on_drop();
        _receiver.spawn(async move {
            let _cancel = cancel;
            while let Ok(Some(answer)) = answers.message().await
                && arriving.send(answer.data.into()).await.is_ok()
            {}
            // The last bytes may say why the source has hung up, so they are read to their end.
            drop(arriving);
            std::future::pending().await
        });
        let shared = progress.clone();
        let target = spawn_blocking(move || Target::connect(&directory, pipe, &shared)).await??;
        Ok(Self { target: Arc::new(Mutex::new(target)), progress, passes: Vec::new(), _receiver })
    }

    /// Returns whether another pass would not shorten the last one.
    pub fn is_settled(&self) -> bool {
        transfer::is_settled(&self.passes)
    }

    /// Copies what has changed, and adds it to `total`. Returns when it is on the disk.
    pub async fn pass(
        &mut self,
        part: &Part,
        pass: Pass,
        total: &mut v1::MoveProgress,
    ) -> Result<(), Failure> {
        let (before, is_first) = (*total, self.passes.is_empty());
        let with = |counts: &Counts| match pass {
            Pass::Last => {
                v1::MoveProgress { copied_last: before.copied_last + counts.sent, ..before }
            }
            // What an interrupted copy has left counts too.
            Pass::Live if is_first => {
                v1::MoveProgress { copied: before.copied + counts.bytes, ..before }
            }
            Pass::Live => v1::MoveProgress { copied: before.copied + counts.sent, ..before },
        };
        let target = Arc::clone(&self.target);
        let mut work = spawn_blocking(move || target.lock().pass(pass));
        let mut reported = None;
        let counts = loop {
            let report = async {
                tokio::time::sleep(REPORT_INTERVAL).await;
                let counts = self.progress.counts();
                let seen = (counts.files, counts.bytes, counts.sent);
                if reported.replace(seen) != Some(seen) {
                    let progress = Some(with(&counts));
                    part.report(v1::ReportMoveRequest { progress, ..Default::default() }).await;
                }
            };
            tokio::select! {
                counts = &mut work => break counts??,
                () = report => {}
            }
        };
        *total = with(&counts);
        self.passes.push(counts);
        Ok(())
    }
}
