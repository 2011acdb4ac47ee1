//! The state machine: applies committed commands to the state and publishes it to readers.
//!
//! The state is a persistent data structure. Commands change the machine's own copy, and a clone is
//! published after each batch, so that readers never wait.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::codec;
use crate::decoded::Decoded;
use crate::log::invalid;
use crate::snapshot::{self, Snapshots};
use crate::types::{Blob, Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use crate::{Machine, Migrations};

pub(crate) type Raft<M> = openraft::Raft<TypeConfig, MachineStore<M>>;

#[derive(Debug)]
pub(crate) struct View<M: Machine> {
    pub(crate) state: ArcSwap<M>,
    /// Index of the last applied entry; updated after `state`.
    pub(crate) applied: watch::Sender<u64>,
    /// Changes with `applied`, unless the entries have only changed workloads.
    pub(crate) cluster_changes: watch::Sender<()>,
    pub(super) decoded: Decoded<M::Proposal>,
    pub(super) migrations: Migrations<M>,
    /// States after each entry since the last [`Self::take_applied_states`], so that watches on all managers
    /// see the same changes.
    trail: Mutex<VecDeque<Arc<M>>>,
}

/// Maximum number of states in the trail, in case they are not taken, or too slowly.
const TRAIL_MAX: usize = 1_024;

impl<M: Machine> View<M> {
    pub(crate) fn new(migrations: Migrations<M>) -> Self {
        let (state, applied, cluster_changes, decoded, trail) = Default::default();
        View { state, applied, cluster_changes, decoded, migrations, trail }
    }

    /// Decodes a command or a state.
    pub(crate) fn decode<T: serde::de::DeserializeOwned>(
        &self,
        what: &'static str,
        bytes: &[u8],
    ) -> Result<T, codec::CodecError> {
        codec::decode_whole(what, bytes, self.migrations.retired_fields)
    }

    /// Returns and removes the states after each entry, oldest first.
    pub(crate) fn take_applied_states(&self) -> Vec<Arc<M>> {
        let mut trail = self.trail.lock();
        trail.drain(..).collect()
    }

    fn note(&self, state: Arc<M>) {
        let mut trail = self.trail.lock();
        if trail.len() == TRAIL_MAX {
            trail.pop_front();
        }
        trail.push_back(state);
    }
}

#[derive(Clone, Debug)]
pub(crate) struct MachineStore<M: Machine> {
    state: M,
    applied: Option<LogId>,
    /// Whether the entries since the last publication have only changed workloads.
    only_workloads: bool,
    membership: StoredMembership,
    snapshots: Snapshots,
    view: Arc<View<M>>,
    /// Simulations run everything on one thread, to be reproducible.
    work: Work,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    OnBlockingThreads,
    InPlace,
}

impl Work {
    pub(crate) async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        match self {
            Work::OnBlockingThreads => {
                tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
            }
            Work::InPlace => work(),
        }
    }
}

impl<M: Machine> MachineStore<M> {
    pub(crate) fn new(snapshots: Snapshots, view: Arc<View<M>>, work: Work) -> Self {
        MachineStore {
            state: M::default(),
            applied: None,
            only_workloads: false,
            membership: StoredMembership::default(),
            snapshots,
            view,
            work,
        }
    }

    /// Applies one entry; returns the encoded outcome if a caller waits for it.
    fn apply_entry(&mut self, entry: &Entry, has_caller: bool) -> io::Result<Blob> {
        let log_id = entry.log_id;
        let mut outcome = Blob::default();
        let mut is_workload = false;
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(command) => {
                let proposal = match self.view.decoded.take(log_id.index, &command.0) {
                    Some(proposal) => proposal,
                    None => self.view.decode("a command", &command.0).map_err(invalid)?,
                };
                is_workload = M::is_workload(&proposal);
                let result = self.apply_proposal(log_id.index, &proposal)?;
                self.view.note(Arc::new(self.state.clone()));
                if has_caller {
                    let bytes = codec::encode("an outcome", &result).map_err(invalid)?;
                    outcome = Blob(Bytes::from(bytes));
                }
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(log_id), membership.clone());
            }
        }
        self.applied = Some(log_id);
        self.only_workloads &= is_workload;
        Ok(outcome)
    }

    /// Applies a proposal. A panic, which would be a bug, becomes an error with the entry's index,
    /// and stops the engine; the partially changed state is never published.
    fn apply_proposal(&mut self, index: u64, proposal: &M::Proposal) -> io::Result<M::Outcome> {
        let (state, apply) = (&mut self.state, self.view.migrations.apply);
        catch_unwind(AssertUnwindSafe(|| apply(state, index, proposal)))
            .map_err(|_| io::Error::other(format!("applying log entry {index} panicked")))
    }

    fn publish(&mut self) {
        self.view.state.store(Arc::new(self.state.clone()));
        let applied = self.applied.map_or(0, |id| id.index);
        self.view.applied.send_if_modified(|seen| std::mem::replace(seen, applied) != applied);
        if !std::mem::replace(&mut self.only_workloads, true) {
            self.view.cluster_changes.send_replace(());
        }
    }
}

impl<M: Machine> RaftStateMachine<TypeConfig> for MachineStore<M> {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Builder<M>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut answers = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            let outcome = self.apply_entry(&entry, responder.is_some())?;
            answers.extend(responder.map(|responder| (responder, outcome)));
        }
        // Publish first, so that a caller that gets its answer finds the effect in the view.
        self.publish();
        for (responder, outcome) in answers {
            responder.send(outcome);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder<M> {
        Builder {
            state: self.state.clone(),
            meta: SnapshotMeta {
                last_log_id: self.applied,
                last_membership: self.membership.clone(),
            },
            snapshots: self.snapshots.clone(),
            work: self.work,
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Bytes) -> io::Result<()> {
        let (snapshots, expected) = (self.snapshots.clone(), meta.clone());
        let view = Arc::clone(&self.view);
        let state = self
            .work
            .run(move || {
                let (found, bytes) = snapshot::unpack(&data).map_err(invalid)?;
                if found != expected {
                    return Err(invalid("the snapshot has another log position than announced"));
                }
                let state = view.decode::<M>("the state", &bytes).map_err(invalid)?;
                snapshots.keep(&found, &data)?;
                Ok(state)
            })
            .await?;
        self.state = state;
        self.view.note(Arc::new(self.state.clone()));
        self.applied = meta.last_log_id;
        self.only_workloads = false;
        self.membership = meta.last_membership.clone();
        self.publish();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let snapshots = self.snapshots.clone();
        self.work.run(move || snapshots.newest()).await
    }
}

/// Creates a snapshot of the state at the time of the builder's creation.
#[derive(Debug)]
pub(crate) struct Builder<M> {
    state: M,
    meta: SnapshotMeta,
    snapshots: Snapshots,
    work: Work,
}

impl<M: Machine> RaftSnapshotBuilder<TypeConfig> for Builder<M> {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (state, meta) = (self.state.clone(), self.meta.clone());
        let snapshots = self.snapshots.clone();
        self.work
            .run(move || {
                let body = codec::encode("the state", &state).map_err(invalid)?;
                let sealed = snapshot::pack(&meta, body).map_err(invalid)?;
                snapshots.keep(&meta, &sealed)?;
                Ok(Snapshot { meta, snapshot: sealed })
            })
            .await
    }
}
