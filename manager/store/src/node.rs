//! A running store, assembled from the other modules.

use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::{Config, ReadPolicy, SnapshotPolicy};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::batches::{Queue, WriteError};
use crate::codec;
use crate::context::RaftContext;
use crate::disk_space::{DiskSpace, Space, majority_has_room};
use crate::errors::{self, ErrorContext};
use crate::fence::{Boot, Refusal};
use crate::identity::RandomIds;
use crate::inbox::Inbox;
use crate::machine::{MachineStore, Raft, View};
use crate::message::MAX_PROPOSAL_BYTES;
use crate::network::Network;
use crate::parts::{LOG_DIR, LogInUse, Opened, Parts};
use crate::runtime::seeded;
use crate::snapshot::Snapshots;
use crate::supervise::{self, Signals};
use crate::types::{Blob, StoredMembership};
use crate::{
    Backend, FatalError, Leadership, Machine, OpenError, Proposals, ProposeError, ReadError,
    StoreConfig, Transport,
};

/// Maximum number of entries in an append message; their size is limited when they are read.
const ENTRIES_PER_MESSAGE: u64 = 300;
/// Number of purged entries that are collected before the log file is changed.
const PURGE_BATCH: u64 = 256;
/// Maximum time for which `shutdown` waits until the library has stopped using the files.
const CLOSE_DEADLINE: Duration = Duration::from_secs(5);
const CLOSE_POLL: Duration = Duration::from_millis(2);

/// A running store. [`crate::Store`] is the handle to it.
pub(crate) struct RaftNode<M: Machine> {
    pub(super) config: StoreConfig,
    pub(super) raft: Raft<M>,
    pub(super) context: Arc<RaftContext>,
    pub(super) view: Arc<View<M>>,
    pub(super) signals: Arc<Signals>,
    inbox: Inbox<M>,
    queue: Queue,
    slots: Semaphore,
    closed: AtomicBool,
    /// Number of proposals made here, and of those that failed.
    proposed: [AtomicU64; 2],
    /// Tells whether the library still has the log files open.
    log_in_use: LogInUse,
    snapshots: Snapshots,
    /// Background tasks, aborted when the engine is dropped.
    tasks: Mutex<JoinSet<()>>,
}

impl<M: Machine> RaftNode<M> {
    pub(crate) async fn open<T: Transport>(
        config: StoreConfig,
        backend: Backend,
        transport: T,
    ) -> Result<Self, OpenError> {
        config.validate()?;
        let mut rng = StdRng::seed_from_u64(config.seed);
        let draws = RandomIds { incarnation: rng.random(), nonce: rng.random() };
        let opening = {
            let (config, backend) = (config.clone(), backend.clone());
            move || Parts::open(&config, &backend, draws)
        };
        let room = DiskSpace::new(&backend, LOG_DIR, config.limits.reserve);
        let parts = match backend {
            Backend::Disk(_) => tokio::task::spawn_blocking(opening)
                .await
                .map_err(|error| OpenError::Raft { reason: error.to_string() })?,
            Backend::Memory(_) => opening(),
        }?;
        Self::start(config, (parts, room), transport, rng.random()).await
    }

    async fn start<T: Transport>(
        config: StoreConfig,
        (parts, room): (Parts, DiskSpace),
        transport: T,
        seed: u64,
    ) -> Result<Self, OpenError> {
        let Parts { opened, group, boot, fence } = parts;
        let Opened { files, snapshots, log, work, log_in_use } = opened;
        let mark = log.mark();
        let context = Arc::new(RaftContext::new(group, config.number, boot, room, mark, fence));
        let view = Arc::new(View::default());
        let machine = MachineStore::<M>::new(snapshots.clone(), view.clone(), work);
        let network = Network { transport, context: context.clone() };
        let options = Arc::new(options(&config)?);
        let raft = seeded(seed, Raft::<M>::build(config.number, options, network, log, machine))
            .await
            .map_err(|error| OpenError::Storage {
                place: files.place(""),
                source: std::io::Error::other(error.to_string()),
            })?;
        seeded(seed, async { raft.run() }).await;
        // Set before the first message is handled, so that unknown managers are refused from the
        // start.
        context.set_membership(restored_membership(&raft, config.deadline).await?);
        let signals = Arc::new(Signals::default());
        let mut tasks = JoinSet::new();
        let about = (config.number, config.timings);
        let store_files = files.clone();
        supervise::start(&mut tasks, &raft, &context, &signals, (files, work), about);
        let (queue, writer) = Queue::new(raft.clone(), signals.leadership.subscribe());
        tasks.spawn(writer);
        Ok(RaftNode {
            inbox: Inbox::new(raft.clone(), context.clone(), view.clone(), store_files),
            queue,
            slots: Semaphore::new(config.proposals_in_flight),
            closed: AtomicBool::new(false),
            proposed: Default::default(),
            tasks: Mutex::new(tasks),
            config,
            raft,
            context,
            view,
            signals,
            log_in_use,
            snapshots,
        })
    }

    pub(crate) fn view(&self) -> Arc<M> {
        self.view.state.load_full()
    }

    pub(crate) fn take_applied_states(&self) -> Vec<Arc<M>> {
        self.view.take_applied_states()
    }

    pub(crate) fn applied(&self) -> watch::Receiver<u64> {
        self.view.applied.subscribe()
    }

    pub(crate) fn applied_cluster_changes(&self) -> watch::Receiver<()> {
        self.view.cluster_changes.subscribe()
    }

    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.signals.leadership.subscribe()
    }

    pub(crate) fn boot(&self) -> Boot {
        self.context.boot
    }

    pub(crate) fn group(&self) -> String {
        self.context.group()
    }

    pub(crate) fn superseded_by(&self, group: &str) {
        self.context.superseded_by(group);
    }

    pub(crate) fn condemned(&self) -> watch::Receiver<Option<Refusal>> {
        self.context.condemned()
    }

    pub(crate) async fn handle(&self, from: u64, request: Bytes) -> Bytes {
        self.inbox.handle(from, &request).await
    }

    pub(crate) async fn propose(
        &self,
        proposal: &M::Proposal,
    ) -> Result<(u64, M::Outcome), ProposeError> {
        let [asked, failed] = &self.proposed;
        asked.fetch_add(1, Ordering::Relaxed);
        let result = self.prepare_and_write(proposal).await;
        if result.is_err() {
            failed.fetch_add(1, Ordering::Relaxed);
        }
        result
    }

    pub(crate) fn proposals(&self) -> Proposals {
        let [asked, failed] = &self.proposed;
        Proposals { asked: asked.load(Ordering::Relaxed), failed: failed.load(Ordering::Relaxed) }
    }

    async fn prepare_and_write(
        &self,
        proposal: &M::Proposal,
    ) -> Result<(u64, M::Outcome), ProposeError> {
        // Preparing may write another entry first, which can be rejected; the second round detects
        // that.
        for _ in 0..2 {
            match self.view().prepare(proposal) {
                Ok(None) => break,
                Ok(Some(first)) => drop(self.write(&first).await?),
                Err(outcome) => return Ok((*self.view.applied.borrow(), outcome)),
            }
        }
        self.write(proposal).await
    }

    async fn write(&self, proposal: &M::Proposal) -> Result<(u64, M::Outcome), ProposeError> {
        let bytes = codec::encode("a proposal", proposal)
            .map_err(|error| ProposeError::Encode { reason: error.to_string() })?;
        let (size, limit) = (bytes.len(), MAX_PROPOSAL_BYTES);
        if size > limit {
            return Err(ProposeError::TooBig { size, limit });
        }
        self.check_room()?;
        let waited = self.config.deadline;
        let until = Instant::now() + waited;
        let overloaded =
            ProposeError::Overloaded { limit: self.config.proposals_in_flight, waited };
        let slot = tokio::time::timeout_at(until, self.slots.acquire())
            .await
            .map_err(|_| overloaded)?
            .map_err(|_| ProposeError::Closed)?;
        let writing = self.queue.write(Blob(Bytes::from(bytes)));
        let written = tokio::time::timeout_at(until, writing).await;
        drop(slot);
        let written = written.unwrap_or(Err(WriteError::NO_MAJORITY));
        let answer = written.map_err(|error| match error {
            WriteError::Raft(error) => errors::propose(error, &self.lead(), waited),
            WriteError::Unknown(reason) => {
                let waited = waited - until.saturating_duration_since(Instant::now());
                let waited = Duration::from_millis(waited.as_millis() as u64);
                ProposeError::Unknown { waited, reason: reason.to_owned() }
            }
        })?;
        let outcome = codec::decode("an outcome", &answer.response.0)
            .map_err(|error| ProposeError::Unknown { waited, reason: error.to_string() })?;
        Ok((answer.log_id.index, outcome))
    }

    /// Refuses proposals that a majority could not store. Followers leave the check to the leader.
    fn check_room(&self) -> Result<(), ProposeError> {
        let short = self.context.short_of_room();
        if short.is_empty() || !self.signals.leadership.borrow().is_leader() {
            return Ok(());
        }
        if let Some((free, reserve)) = self.no_room() {
            return Err(ProposeError::NoRoom { free, reserve });
        }
        let managers = self.majority_without_room();
        managers.map_or(Ok(()), |managers| Err(ProposeError::NoRoomElsewhere { managers }))
    }

    /// Returns the managers whose disks are nearly full, if the others are no majority.
    fn majority_without_room(&self) -> Option<Vec<u64>> {
        let short = self.context.short_of_room();
        let voters: Vec<u64> = self.voters().iter().map(|voter| voter.number).collect();
        let lacks = !short.is_empty() && !majority_has_room(&voters, &short);
        lacks.then(|| short.into_iter().collect())
    }

    /// Returns the free and the reserved bytes while this manager's disk is nearly full.
    pub(crate) fn no_room(&self) -> Option<(u64, u64)> {
        let room = &self.context.room;
        (room.space() != Space::Enough).then(|| (room.free(), room.reserve))
    }

    pub(crate) async fn read_barrier(&self) -> Result<u64, ReadError> {
        let waited = self.config.deadline;
        let barrier = self.raft.ensure_linearizable(ReadPolicy::ReadIndex);
        match tokio::time::timeout(waited, barrier).await {
            Ok(Ok(_)) => Ok(*self.view.applied.borrow()),
            Ok(Err(error)) => Err(errors::read(error, &self.lead())),
            Err(_) => Err(match self.majority_without_room() {
                Some(managers) => ReadError::NoRoom { managers },
                None => ReadError::Timeout { waited },
            }),
        }
    }

    pub(crate) async fn fatal(&self) -> FatalError {
        let mut fatal = self.signals.fatal.subscribe();
        let seen = fatal.wait_for(Option::is_some).await.map(|seen| seen.clone());
        match seen {
            Ok(Some(error)) => error,
            // The sender lives as long as `self`, and the condition excludes `None`.
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }

    pub(crate) async fn snapshot_now(&self) -> Result<(), FatalError> {
        let triggered = self.raft.trigger().snapshot().await;
        triggered.map_err(|error| FatalError { reason: error.to_string() })
    }

    pub(crate) async fn encrypt(&self) -> std::io::Result<()> {
        let (log, snapshots) = (self.log_in_use.clone(), self.snapshots.clone());
        let cipher = self.config.cipher.clone();
        let work = move || log.encrypt(&cipher).and_then(|()| snapshots.encrypt());
        tokio::task::spawn_blocking(work).await.map_err(std::io::Error::other)?
    }

    pub(crate) async fn shutdown(&self) {
        self.closed.store(true, Ordering::SeqCst);
        self.signals.closing();
        self.slots.close();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
        let tasks = self.tasks.lock().map(|mut tasks| std::mem::take(&mut *tasks));
        // The guard in a poisoned lock's error must not be held across the await.
        let mut tasks = tasks.unwrap_or_default();
        tasks.shutdown().await;
        let until = Instant::now() + CLOSE_DEADLINE;
        while (!self.snapshots.try_close() || self.log_in_use.is_in_use()) && Instant::now() < until
        {
            tokio::time::sleep(CLOSE_POLL).await;
        }
    }

    /// Returns the context for converting errors of the library.
    pub(super) fn lead(&self) -> ErrorContext {
        ErrorContext {
            known: self.signals.leadership.borrow().leader.clone(),
            number: self.config.number,
            closed: self.closed.load(Ordering::SeqCst),
            fatal: self.signals.fatal.borrow().clone(),
        }
    }

    /// Runs a change with the configured timeout.
    pub(super) async fn in_time<F: Future>(&self, change: F) -> Result<F::Output, Duration> {
        let waited = self.config.deadline;
        tokio::time::timeout(waited, change).await.map_err(|_| waited)
    }
}

/// Returns the membership found in the store, once the library's metrics include it.
async fn restored_membership<M: Machine>(
    raft: &Raft<M>,
    patience: Duration,
) -> Result<Arc<StoredMembership>, OpenError> {
    let found = raft
        .with_raft_state(|state| state.membership_state.effective().clone())
        .await
        .map_err(|error| OpenError::Raft { reason: error.to_string() })?;
    let mut metrics = raft.server_metrics();
    let shown = async {
        while metrics.borrow_and_update().membership_config.log_id() < found.log_id() {
            if metrics.changed().await.is_err() {
                break;
            }
        }
    };
    tokio::time::timeout(patience, shown).await.map_err(|_| OpenError::Raft {
        reason: format!("Raft did not start within {patience:?}"),
    })?;
    Ok(found)
}

fn options(config: &StoreConfig) -> Result<Config, OpenError> {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let options = Config {
        cluster_name: config.cluster_id.clone(),
        heartbeat_interval: millis(config.timings.heartbeat),
        election_timeout_min: millis(config.timings.election_min),
        election_timeout_max: millis(config.timings.election_max),
        enable_pre_vote: Some(true),
        // Enabled once the membership has this store.
        enable_elect: false,
        // The library would let a restarted leader continue in its old term. But its log may be
        // shorter than what it has committed: a majority of other managers is enough for that, and
        // its own last entries may have been lost before their sync. It would then write other
        // entries to the same indexes in the same term, which nobody could tell apart. Found by
        // simulation (seed 100).
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.limits.snapshot_after),
        max_in_snapshot_log_to_keep: config.limits.keep,
        replication_lag_threshold: config.limits.keep.max(config.limits.snapshot_after) + 1,
        // Replicated entries prove the same as a heartbeat.
        heartbeat_min_interval: Some(millis(config.timings.heartbeat / 2)),
        max_payload_entries: ENTRIES_PER_MESSAGE,
        purge_batch_size: PURGE_BATCH,
        ..Config::default()
    };
    options.validate().map_err(|error| OpenError::Raft { reason: error.to_string() })
}
