//! A running store, assembled from the other modules.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{Config, SnapshotPolicy};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use weft_proto::vital;

use crate::batches::Queue;
use crate::context::RaftContext;
use crate::disk_space::DiskSpace;
use crate::identity::RandomIds;
use crate::inbox::Inbox;
use crate::lag::Lag;
use crate::log::{LogStore, disk::WeakLog};
use crate::machine::{MachineStore, Raft, View};
use crate::network::Network;
use crate::parts::{LOG_DIR, Opened, Parts};
use crate::runtime::seeded;
use crate::snapshot::Snapshots;
use crate::supervise::{self, Signals};
use crate::types::StoredMembership;
use crate::{Backend, Machine, OpenError, StoreConfig, Transport};

/// Maximum number of entries in an append message; their size is limited when they are read.
const ENTRIES_PER_MESSAGE: u64 = 300;
/// Number of purged entries that are collected before the log file is changed.
const PURGE_BATCH: u64 = 256;

/// A running store. [`crate::Store`] is the handle to it.
pub(crate) struct RaftNode<M: Machine> {
    pub(super) config: StoreConfig,
    pub(super) raft: Raft<M>,
    pub(super) context: Arc<RaftContext>,
    pub(super) view: Arc<View<M>>,
    pub(super) signals: Arc<Signals>,
    pub(super) inbox: Inbox<M>,
    pub(super) queue: Queue,
    pub(super) slots: Semaphore,
    pub(super) closed: AtomicBool,
    /// Number of proposals made here, and of those that failed.
    pub(super) proposed: [AtomicU64; 2],
    /// Removed at shutdown, because it keeps the log files open.
    pub(super) log: arc_swap::ArcSwapOption<LogStore>,
    /// Tells whether the library still has the log files open.
    pub(super) log_in_use: WeakLog,
    pub(super) snapshots: Snapshots,
    /// Background tasks, aborted when the engine is dropped.
    pub(super) tasks: Mutex<JoinSet<()>>,
}

impl<M: Machine> RaftNode<M> {
    pub(crate) async fn open<T: Transport>(
        config: StoreConfig,
        backend: Backend,
        transport: T,
        migrations: crate::Migrations<M>,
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
        let seed = rng.random();
        let Parts { opened, group, boot, fence } = parts;
        let Opened { files, snapshots, log, work, log_in_use } = opened;
        let mark = log.mark();
        let lag = Lag::new(config.timings.election_max, rng.random());
        let context = RaftContext::new(group, config.number, boot, room, mark, fence, lag);
        let context = Arc::new(context);
        let view = Arc::new(View::new(migrations));
        let machine = MachineStore::<M>::new(snapshots.clone(), view.clone(), work);
        let network = Network { transport, context: context.clone() };
        let options = Arc::new(options(&config)?);
        let raft =
            seeded(seed, Raft::<M>::build(config.number, options, network, log.clone(), machine))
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
        supervise::start(&mut tasks, &raft, &context, &signals, (files.clone(), work), about);
        let (queue, writer) = Queue::new(raft.clone(), signals.leadership.subscribe());
        tasks.spawn(vital::finite("Raft", writer));
        Ok(RaftNode {
            inbox: Inbox::new(raft.clone(), context.clone(), view.clone(), files),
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
            log: Some(Arc::new(log)).into(),
            log_in_use,
            snapshots,
        })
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
        // A restarted leader would stand for election at once, also where `enable_elect` forbids it.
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
