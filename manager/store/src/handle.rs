//! The handle to a store.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use openraft::{LinearizerOption, ReadPolicy};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::batches::{WriteError, Written};
use crate::codec;
use crate::disk_space::{Space, majority_has_room};
use crate::errors::{self, ErrorContext};
use crate::fence::{Boot, Refusal};
use crate::message::MAX_PROPOSAL_BYTES;
use crate::node::RaftNode;
use crate::types::Blob;
use crate::{
    Backend, FatalError, Leadership, Machine, Migrations, OpenError, Proposals, ProposeError,
    ReadError, StoreConfig, Transport,
};

/// Maximum time for which `shutdown` waits until the library has stopped using the files.
const CLOSE_DEADLINE: Duration = Duration::from_secs(5);
const CLOSE_POLL: Duration = Duration::from_millis(2);
const LEASE_POLL: Duration = Duration::from_millis(25);
const CONCURRENT_ON_FULL_DISK: usize = 8;

/// A replicated store. All clones share it; it stops when the last one is dropped, and cleanly with
/// [`Store::shutdown`]. It takes changes only as the type `P`, which may prove that they were checked.
pub struct Store<M: Machine = weft_model::State, P = <M as Machine>::Proposal> {
    pub(crate) node: Arc<RaftNode<M>>,
    takes: PhantomData<fn(P)>,
}

impl<M: Machine, P> Clone for Store<M, P> {
    fn clone(&self) -> Self {
        Self { node: Arc::clone(&self.node), takes: PhantomData }
    }
}

impl<M: Machine, P> fmt::Debug for Store<M, P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("boot", &self.boot()).finish_non_exhaustive()
    }
}

impl<M: Machine, P> Store<M, P> {
    /// Opens the store in `config.dir`, or creates it. A new store belongs to no cluster: the first
    /// one is [`Store::initialize`]d, the others are added by the leader.
    ///
    /// # Errors
    /// [`OpenError`] if the directory is in use, belongs to another cluster or manager, or has
    /// damaged data.
    pub async fn open<T: Transport>(config: StoreConfig, transport: T) -> Result<Self, OpenError> {
        let backend = Backend::Disk(config.dir.clone());
        Self::open_with(config, backend, transport).await
    }

    /// Opens the store on another backend.
    pub async fn open_with<T: Transport>(
        config: StoreConfig,
        backend: Backend,
        transport: T,
    ) -> Result<Self, OpenError> {
        Self::open_migrating(config, backend, transport, Migrations::default()).await
    }

    /// Opens a store that earlier releases may have written, or write at other managers.
    pub async fn open_migrating<T: Transport>(
        config: StoreConfig,
        backend: Backend,
        transport: T,
        migrations: Migrations<M>,
    ) -> Result<Self, OpenError> {
        let node = Arc::new(RaftNode::open(config, backend, transport, migrations).await?);
        Ok(Self { node, takes: PhantomData })
    }

    /// Returns the state as last applied here. Never waits; the state may be behind the leader's.
    pub fn view(&self) -> Arc<M> {
        self.node.view.state.load_full()
    }

    /// Returns the states after each entry applied since the last call, for a single reader. The
    /// oldest are dropped if it is not called for a long time.
    pub fn take_applied_states(&self) -> Vec<Arc<M>> {
        self.node.view.take_applied_states()
    }

    /// Watches the index of the last applied entry. Once it changes, `view` has the new state.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.node.view.applied.subscribe()
    }

    /// Like [`Self::watch`], but ignores entries that [only change workloads](Machine::is_workload).
    pub fn watch_cluster(&self) -> watch::Receiver<()> {
        self.node.view.cluster_changes.subscribe()
    }

    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.node.signals.leadership.subscribe()
    }

    /// Returns the current start of this store; a leader needs its incarnation to add it.
    pub fn boot(&self) -> Boot {
        self.node.context.boot
    }

    /// Returns the ID of the managers' group; each recovery creates a new one.
    pub fn group(&self) -> String {
        self.node.context.group()
    }

    /// Excludes this store from the cluster if `group` was created by a later recovery.
    pub fn superseded_by(&self, group: &str) {
        self.node.context.superseded_by(group);
    }

    /// Watches whether this store is excluded from the cluster, because it was wiped, rolled back
    /// or copied. It stays readable and refuses everything else.
    pub fn condemned(&self) -> watch::Receiver<Option<Refusal>> {
        self.node.context.condemned()
    }

    /// Handles a message from another manager. `from` is the number that its connection has
    /// authenticated. The returned bytes must be sent back as the answer, whatever they are.
    pub async fn handle(&self, from: u64, request: Bytes) -> Bytes {
        self.node.inbox.handle(from, &request).await
    }

    /// Writes a command through the majority; returns its index and outcome. By then the view of
    /// this manager includes it.
    ///
    /// # Errors
    /// [`ProposeError`]; its variants document whether the command may still take effect.
    pub async fn propose(&self, proposal: P) -> Result<(u64, M::Outcome), ProposeError>
    where
        P: Into<M::Proposal>,
    {
        let proposal = proposal.into();
        let [asked, failed] = &self.node.proposed;
        asked.fetch_add(1, Ordering::Relaxed);
        let result = self.prepare_and_write(&proposal).await;
        if result.is_err() {
            failed.fetch_add(1, Ordering::Relaxed);
        }
        result
    }

    /// Returns the number of commands proposed here, and of those that failed.
    pub fn proposals(&self) -> Proposals {
        let [asked, failed] = &self.node.proposed;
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
                Err(outcome) => return Ok((*self.node.view.applied.borrow(), outcome)),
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
        // In the log, a command that cannot be decoded would stop this manager at every start, and
        // the others would refuse it together with all later entries.
        if let Err(error) = codec::decode_whole::<M::Proposal>("a proposal", &bytes, &[]) {
            tracing::error!(%error, "refusing a proposal that could not be applied");
            return Err(ProposeError::Encode { reason: error.to_string() });
        }
        if let Err(full) = self.check_room()
            && !(M::is_essential(proposal) && self.fits_reserve(size as u64))
        {
            return Err(full);
        }
        let waited = self.node.config.deadline;
        let until = Instant::now() + waited;
        let overloaded =
            ProposeError::Overloaded { limit: self.node.config.proposals_in_flight, waited };
        let slot = tokio::time::timeout_at(until, self.node.slots.acquire())
            .await
            .map_err(|_| overloaded)?
            .map_err(|_| ProposeError::Closed)?;
        let writing = self.write_with_lease(Blob(Bytes::from(bytes)), until);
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

    /// The library refuses a proposal if the majority's last answer is older than a lease, which
    /// happens again and again between slow managers. Such a proposal is not in the log.
    async fn write_with_lease(&self, proposal: Blob, until: Instant) -> Written {
        loop {
            let written = self.node.queue.write(proposal.clone()).await;
            let has_expired = written.as_ref().is_err_and(WriteError::is_expired_lease);
            let leads = self.node.signals.leadership.borrow().is_leader();
            if !has_expired || !leads || Instant::now() + LEASE_POLL >= until {
                return written;
            }
            tokio::time::sleep(LEASE_POLL).await;
        }
    }

    /// Returns whether an entry of this size can be written although disks are nearly full.
    pub fn fits_reserve(&self, bytes: u64) -> bool {
        let room = &self.node.context.room;
        if room.space() != Space::Out {
            let voters = Vec::from_iter(self.voters().iter().map(|voter| voter.number));
            return majority_has_room(&voters, &self.node.context.out_of_room());
        }
        // The entries in flight must fit too, and must not cause a snapshot.
        let status = self.status();
        let has_slot = self.node.slots.available_permits() + CONCURRENT_ON_FULL_DISK
            > self.node.config.proposals_in_flight;
        let entries =
            status.last_log.saturating_sub(status.snapshot) + CONCURRENT_ON_FULL_DISK as u64;
        status.voters.len() == 1
            && has_slot
            && entries + 1 < self.node.config.limits.snapshot_after
            && room.is_allocated(bytes * CONCURRENT_ON_FULL_DISK as u64)
    }

    /// Refuses proposals that a majority could not store. Followers leave the check to the leader.
    fn check_room(&self) -> Result<(), ProposeError> {
        let short = self.node.context.short_of_room();
        if short.is_empty() || !self.node.signals.leadership.borrow().is_leader() {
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
        let short = self.node.context.short_of_room();
        let voters: Vec<u64> = self.voters().iter().map(|voter| voter.number).collect();
        let lacks = !short.is_empty() && !majority_has_room(&voters, &short);
        lacks.then(|| short.into_iter().collect())
    }

    /// Returns the free and the reserved bytes while the store's disk is nearly full: proposals are
    /// refused then, and another manager takes over as leader if it has room.
    pub fn no_room(&self) -> Option<(u64, u64)> {
        let room = &self.node.context.room;
        (room.space() != Space::Enough).then(|| (room.free(), room.reserve))
    }

    /// Waits until `view` has everything committed before this call, which requires a majority to
    /// confirm the leader. Returns the index up to which the view is current.
    ///
    /// # Errors
    /// [`ReadError`]; the view may be outdated then.
    pub async fn read_barrier(&self) -> Result<u64, ReadError> {
        let waited = self.node.config.deadline;
        let lag = self.node.context.lag().get(Instant::now());
        let patience = self.node.config.timings.election_max + lag;
        let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(patience);
        let barrier = self.node.raft.ensure_linearizable(option);
        match tokio::time::timeout(waited, barrier).await {
            Ok(Ok(_)) => Ok(*self.node.view.applied.borrow()),
            Ok(Err(error)) => Err(errors::read(error, &self.lead())),
            Err(_) => Err(match self.majority_without_room() {
                Some(managers) => ReadError::NoRoom { managers },
                None => ReadError::Timeout { waited },
            }),
        }
    }

    /// Waits until the Raft engine has failed. It cannot recover by itself; the process must be
    /// restarted. A clean shutdown does not count.
    pub async fn fatal(&self) -> FatalError {
        let mut fatal = self.node.signals.fatal.subscribe();
        let seen = fatal.wait_for(Option::is_some).await.map(|seen| seen.clone());
        match seen {
            Ok(Some(error)) => error,
            // The sender lives as long as `self`, and the condition excludes `None`.
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }

    /// Starts a snapshot in the background, regardless of the limits.
    pub async fn snapshot_now(&self) -> Result<(), FatalError> {
        let triggered = self.node.raft.trigger().snapshot().await;
        triggered.map_err(|error| FatalError { reason: error.to_string() })
    }

    /// Rewrites everything on disk with the current key of [`StoreConfig::cipher`]. The log is
    /// locked meanwhile.
    ///
    /// # Errors
    /// A write failed. The existing data can still be read with the same keys.
    pub async fn encrypt(&self) -> std::io::Result<()> {
        let (log, snapshots) = (self.node.log_in_use.clone(), self.node.snapshots.clone());
        let cipher = self.node.config.cipher.clone();
        let work = move || log.encrypt(&cipher).and_then(|()| snapshots.encrypt());
        tokio::task::spawn_blocking(work).await.map_err(std::io::Error::other)?
    }

    /// Stops the store and waits until its files are closed.
    pub async fn shutdown(&self) {
        self.node.closed.store(true, Ordering::SeqCst);
        self.node.signals.closing();
        self.node.slots.close();
        self.node.log.store(None);
        if let Err(error) = self.node.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
        let tasks = self.node.tasks.lock().map(|mut tasks| std::mem::take(&mut *tasks));
        // The guard in a poisoned lock's error must not be held across the await.
        let mut tasks = tasks.unwrap_or_default();
        tasks.shutdown().await;
        let until = Instant::now() + CLOSE_DEADLINE;
        while (!self.node.snapshots.try_close() || self.node.log_in_use.is_in_use())
            && Instant::now() < until
        {
            tokio::time::sleep(CLOSE_POLL).await;
        }
    }

    /// Returns the context for converting errors of the library.
    pub(super) fn lead(&self) -> ErrorContext {
        ErrorContext {
            known: self.node.signals.leadership.borrow().leader.clone(),
            number: self.node.config.number,
            closed: self.node.closed.load(Ordering::SeqCst),
            fatal: self.node.signals.fatal.borrow().clone(),
        }
    }

    /// Runs a change with the configured timeout.
    pub(super) async fn in_time<F: Future>(&self, change: F) -> Result<F::Output, Duration> {
        let waited = self.node.config.deadline;
        tokio::time::timeout(waited, change).await.map_err(|_| waited)
    }
}
