//! A backup: copies a volume while it is in use, copies the last changes while it is not, and packs
//! the copy. Only the packing waits for the client.

use std::io::{self, Write};
use std::path::PathBuf;
use std::pin::pin;
use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio::sync::mpsc;
use tonic::{Code, Status};
use weft_proto::convert::status::hinted;
use weft_proto::v1::{self, BackupMode, backup_volume_response::Part};
use weft_worker_runtime::volumes::{self, Scratch, Volume, Volumes};
use weft_worker_runtime::{Suspended, events};
use weft_worker_transfer::archive::{self, Compression, Manifest};
use weft_worker_transfer::{Error, Mirror, Pass, Progress, is_settled, measure};

use super::{discard, on_volumes, scratch, status, unnamed, users};
use crate::api::{Sources, blocking, internal, parts::PART, refusal};

const REPORT_EVERY: Duration = Duration::from_millis(200);
const COPYING: &str = "Copying";
const PACKING: &str = "Packing";
const WITHOUT_SPACE: &str = "a backup needs room for a copy of the volume, unless it is --live";

type Sender = mpsc::Sender<Result<v1::BackupVolumeResponse, Status>>;

pub(super) struct Backup {
    sources: Sources,
    volume: Volume,
    mode: BackupMode,
    force: bool,
    confirms: bool,
    compression: Compression,
    client: Sender,
    progress: Progress,
    total: u64,
    skipped: u64,
    summary: v1::BackupSummary,
}

impl Backup {
    pub(super) async fn new(
        sources: &Sources,
        request: v1::BackupVolumeRequest,
        client: Sender,
    ) -> Result<Self, Status> {
        let v1::BackupVolumeRequest { name, mode, uncompressed, force, confirms } = request;
        let mode = mode.try_into().map_err(|_| Status::invalid_argument("unknown mode"))?;
        let get = move |volumes: &Volumes| {
            volumes.get(&name).and_then(|volume| volume.check_local().map(|()| volume))
        };
        Ok(Self {
            sources: sources.clone(),
            volume: on_volumes(sources, get).await?,
            mode,
            force,
            confirms,
            compression: if uncompressed { Compression::None } else { Compression::Zstd },
            client,
            progress: Progress::default(),
            total: 0,
            skipped: 0,
            summary: v1::BackupSummary::default(),
        })
    }

    pub(super) async fn run(mut self) {
        // For a daemon that shuts down.
        let _cancel = self.progress.cancel_on_drop();
        let result = self.make().await.map(|()| message(Part::Summary(self.summary)));
        // Fails if the client has disconnected.
        let _ = self.client.send(result).await;
    }

    async fn make(&mut self) -> Result<(), Status> {
        let (name, mode) = (self.volume.name.clone(), self.mode);
        let users = users::of(&self.sources, &name).await?;
        let has_task = users.iter().any(|user| user.service.is_some());
        let check = move |all: &Volumes| Ok(unnamed::check(all, &name, &users, mode));
        self.summary.notices.extend(on_volumes(&self.sources, check).await??);
        if !has_task {
            self.note_stale_copy();
        }
        if self.mode == BackupMode::Live {
            return self.pack(self.volume.mountpoint.clone()).await;
        }
        let scratch = scratch(&self.sources, WITHOUT_SPACE).await?;
        let packed = match self.copy(&scratch).await {
            Ok(()) => self.pack(scratch.data()).await,
            failed => failed,
        };
        discard(scratch).await.and(packed)
    }

    fn note_stale_copy(&mut self) {
        let Volume { name, generation, .. } = &self.volume;
        let mark = volumes::bound(&self.sources.assigned.borrow().1).remove(name);
        if mark.map_or(*generation > 0, |mark| {
            mark.stage == weft_model::object::VolumeStage::Marked && *generation < mark.generation
        }) {
            self.summary.notices.push(format!("services do not use this copy of {name} any more"));
        }
    }

    async fn copy(&mut self, scratch: &Scratch) -> Result<(), Status> {
        let (from, to) = (self.volume.mountpoint.clone(), scratch.data());
        let index = scratch.path().to_owned();
        let mut mirror = self.step(COPYING, move |it| Mirror::new(&from, &to, &index, it)).await?;
        self.total = mirror.size().bytes;
        let live = move |_: &Progress| {
            let mut passes = Vec::new();
            while !is_settled(&passes) {
                passes.push(mirror.pass(Pass::Live)?);
            }
            Ok(mirror)
        };
        let mirror = self.step(COPYING, live).await?;
        if self.mode == BackupMode::Stop {
            users::check_restarts(&self.sources, &self.volume.name).await?;
            self.await_members().await?;
        }
        self.copy_last_changes(mirror).await
    }

    /// Waits until the other members of a database can do without the writers of the volume.
    async fn await_members(&mut self) -> Result<(), Status> {
        const POLL: std::time::Duration = std::time::Duration::from_millis(500);
        while !self.client.is_closed() {
            match users::claim_stop(&self.sources, &self.volume.name).await {
                Ok(None) => return Ok(()),
                Ok(Some(wait)) if self.force => {
                    tracing::warn!(
                        volume = self.volume.name,
                        reason = wait.reason,
                        "a backup stops a member by force"
                    );
                    return Ok(());
                }
                Ok(Some(wait)) if wait.hint.is_empty() => {
                    tracing::debug!(
                        volume = self.volume.name,
                        reason = wait.reason,
                        "a backup waits"
                    );
                    tokio::time::sleep(POLL).await;
                }
                Ok(Some(wait)) => {
                    let hint = format!("leave out --stop; or {}", wait.hint);
                    return Err(hinted(Code::FailedPrecondition, wait.reason, Some(&hint)));
                }
                Err(status) => return self.decide_without_managers(&status).await,
            }
        }
        Err(Status::cancelled("the client has gone"))
    }

    /// A broken cluster is a reason for a backup, but also the time at which other members are missing.
    async fn decide_without_managers(&mut self, failure: &Status) -> Result<(), Status> {
        let unasked =
            format!("the managers could not be asked before the stop: {}", failure.message());
        if !self.force
            && let Some(member) = users::member(&self.sources, &self.volume.name).await?
        {
            tracing::info!(
                volume = self.volume.name,
                task = member.name,
                "a backup stops no member without the managers"
            );
            let reason = format!(
                "{} is not stopped, as another member may be missing: {unasked}",
                member.name
            );
            let hint = "leave out --stop; or risk an outage, and add --force";
            return Err(hinted(Code::FailedPrecondition, reason, Some(hint)));
        }
        self.summary.notices.push(unasked);
        Ok(())
    }

    async fn copy_last_changes(&mut self, mut mirror: Mirror) -> Result<(), Status> {
        let (sources, name) = (&self.sources, &self.volume.name);
        let runtime = sources.embedded()?;
        let held = runtime.hold_starts(name).await;
        let mut writers = users::of(sources, name).await?;
        writers.retain(|user| user.writes);
        let began = Instant::now();
        let (mut suspended, mut restarts) = (Vec::new(), Vec::new());
        if self.mode == BackupMode::Stop {
            if let Some(user) = writers.iter().find(|user| user.paused) {
                let text = format!("{} is paused, and --stop would end that", user.name);
                return Err(Status::failed_precondition(text));
            }
            for stopped in join_all(writers.iter().map(|user| users::stop(sources, user))).await {
                restarts.extend(stopped?);
            }
        } else {
            for user in &writers {
                suspended.push(runtime.suspend(&user.id).await.map_err(refusal::status)?);
            }
        }
        self.skipped = self.step(COPYING, move |_| mirror.pass(Pass::Last)).await?.skipped;
        if suspended.iter().any(Suspended::was_woken) {
            return Err(Status::aborted("a container was unpaused or stopped during the backup"));
        }
        drop((suspended, held));
        for restart in restarts {
            if let Err(failed) = restart.await.map_err(internal)? {
                let notice = format!("a container has not started again: {}", failed.message());
                self.summary.notices.push(notice);
            }
        }
        self.summary.interruption = began.elapsed().try_into().ok();
        writers.retain(|user| !user.paused);
        self.summary.interrupted = writers.into_iter().map(|user| user.name).collect();
        self.summary.interrupted.sort();
        Ok(())
    }

    async fn pack(&mut self, directory: PathBuf) -> Result<(), Status> {
        self.total = 0;
        let measured = directory.clone();
        let size = self.step(PACKING, move |progress| measure(&measured, progress)).await?;
        self.total = size.bytes;
        let manifest = Manifest::new(self.volume.name.clone(), self.volume.labels.clone(), size);
        let (scratch, compression) = (self.sources.state_dir.clone(), self.compression);
        let output = Output(self.client.clone());
        let write = move |progress: &Progress| {
            archive::write(&directory, &scratch, &manifest, compression, output, progress)
        };
        let counts = self.step(PACKING, write).await?;
        (self.summary.files, self.summary.bytes) = (counts.files, counts.bytes);
        if let skipped @ 1.. = self.skipped + counts.skipped {
            self.summary.notices.push(format!("device nodes are left out: {skipped}"));
        }
        events::publish("volume", "backup", &self.volume.name, &[("driver", "local")]);
        if self.confirms {
            return Ok(());
        }
        let state_dir = self.sources.state_dir.clone();
        let name = self.volume.name.clone();
        blocking(move || crate::host::backups::record(&state_dir, &name)).await
    }

    /// Runs blocking work, reports its progress, and cancels it if the client disconnects.
    async fn step<T: Send + 'static>(
        &self,
        step: &str,
        work: impl FnOnce(&Progress) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Status> {
        let progress = self.progress.clone();
        let mut work = pin!(blocking(move || work(&progress)));
        loop {
            if let Ok(result) = tokio::time::timeout(REPORT_EVERY, &mut work).await {
                return result?.map_err(|error| status(&error, WITHOUT_SPACE));
            }
            if self.client.is_closed() {
                self.progress.cancel();
            }
            let (step, current) = (step.to_owned(), self.progress.counts().bytes);
            let report = Ok(message(Part::Progress(v1::BackupProgress {
                step,
                current,
                total: self.total,
            })));
            // A client that does not read must not prolong a pause.
            let _ = self.client.send_timeout(report, REPORT_EVERY).await;
        }
    }
}

fn message(part: Part) -> v1::BackupVolumeResponse {
    v1::BackupVolumeResponse { part: Some(part) }
}

struct Output(Sender);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part = &bytes[..bytes.len().min(PART)];
        let sent = self.0.blocking_send(Ok(message(Part::Data(part.to_vec()))));
        sent.map(|()| part.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
