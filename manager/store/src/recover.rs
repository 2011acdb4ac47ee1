//! Recovery with a single manager after the majority is lost for good.
//!
//! An entry is appended to the closed log: a membership with this manager alone. Raft uses the last
//! membership in a log, so at its next start the manager elects itself and commits everything that
//! it has. It then belongs to a new group, so it and the abandoned managers refuse each other.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use openraft::Membership;
use openraft::async_runtime::Oneshot;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::alias::OneshotOf;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::codec;
use crate::fence::Incarnation;
use crate::files::Files;
use crate::identity::{self, RandomIds};
use crate::log::{LogStore, invalid};
use crate::parts::Opened;
use crate::snapshot;
use crate::types::{
    Entry, NodeRecord, Payload, SnapshotMeta, StoredMembership, TypeConfig, Vote, log_id,
};
use crate::{Backend, Machine, OpenError, RecoverError, Store, StoreConfig};

/// Number of indexes skipped before a restored state, so that no revision is used twice: nodes may
/// have seen later revisions than the backup's.
const REVISIONS_SKIPPED: u64 = 1 << 32;

impl<M: Machine, P> Store<M, P> {
    /// Makes a closed store the only member of a new cluster, after the majority of the old one is
    /// lost for good. Everything in its log counts as committed, even entries that never were;
    /// entries that only the lost managers had are gone. `config.cluster_id` must differ from the
    /// old cluster's ID, so that managers of the old cluster are refused if they come back. An
    /// interrupted recovery can be repeated.
    pub async fn recover(
        config: StoreConfig,
        backend: Backend,
        address: impl Into<String>,
    ) -> Result<(), RecoverError> {
        config.validate().map_err(OpenError::from)?;
        let cipher = config.cipher.clone();
        let opened = match backend {
            Backend::Disk(_) => {
                tokio::task::spawn_blocking(move || Opened::open(&backend, &cipher))
                    .await
                    .map_err(|error| OpenError::Raft { reason: error.to_string() })?
            }
            Backend::Memory(_) => Opened::open(&backend, &cipher),
        }?;
        let files = opened.files.clone();
        let (cluster, incarnation) =
            identity::belongs_to(&files, config.number).map_err(OpenError::from)?;
        if cluster == config.cluster_id {
            return Err(RecoverError::SameCluster { cluster });
        }
        let place = files.place("");
        if !opened.is_used()? {
            return Err(RecoverError::Empty { place });
        }
        let record = NodeRecord { address: address.into(), incarnation };
        // Change the group first. If the recovery is interrupted here, the store finds no majority, and
        // the recovery can be repeated with another group. In the other order the store would lead
        // alone in the old group, and could later meet managers with its old log.
        identity::move_to(&files, &config.cluster_id, config.number).map_err(OpenError::from)?;
        append_alone(opened.log, config.number, record)
            .await
            .map_err(|source| RecoverError::Write { place, source })
    }

    /// Creates a store from `state`, the state after the entry at `revision`, as the only member of
    /// `group`. The directory must be empty. `incarnation` is the one that the state has for this
    /// store.
    pub async fn restore(
        config: StoreConfig,
        backend: Backend,
        (address, incarnation): (String, Incarnation),
        group: String,
        (revision, state): (u64, M),
    ) -> Result<(), RecoverError> {
        config.validate().map_err(OpenError::from)?;
        let Opened { files, snapshots, mut log, .. } = Opened::open(&backend, &config.cipher)?;
        let place = files.place("");
        let write = |source| RecoverError::Write { place: place.clone(), source };
        let nonce = StdRng::seed_from_u64(config.seed).random();
        let draws = RandomIds { incarnation: incarnation.0, nonce };
        let (_, boot) = identity::start(&files, &config.cluster_id, config.number, draws)
            .map_err(OpenError::from)?;
        let record = NodeRecord { address, incarnation: boot.incarnation };
        let nodes = BTreeMap::from([(config.number, record)]);
        let alone = Membership::new(vec![BTreeSet::from([config.number])], nodes);
        let alone = alone.map_err(|error| write(io::Error::other(error)))?;
        let last = log_id(1, revision + REVISIONS_SKIPPED);
        let last_membership = StoredMembership::new(Some(last), alone);
        let meta = SnapshotMeta { last_log_id: Some(last), last_membership };
        let body = codec::encode("the state", &state).map_err(|error| write(invalid(error)))?;
        let sealed = snapshot::pack(&meta, body).map_err(|error| write(invalid(error)))?;
        snapshots.keep(&meta, &sealed).map_err(write)?;
        log.save_vote(&Vote::new(1, config.number)).await.map_err(write)?;
        identity::move_to(&files, &group, config.number).map_err(OpenError::from)?;
        Ok(())
    }

    /// Returns the group that a recovery of the closed store in `backend` creates.
    pub fn next_group(
        config: &StoreConfig,
        backend: &Backend,
        now: u64,
    ) -> Result<String, RecoverError> {
        let files = match backend {
            Backend::Disk(dir) => Files::Disk(dir.clone()),
            Backend::Memory(disk) => Files::Memory(disk.clone()),
        };
        let (group, _) = identity::belongs_to(&files, config.number).map_err(OpenError::from)?;
        Ok(identity::next_group(&group, now))
    }
}

/// Appends a membership with only `number`, in a new term.
async fn append_alone(mut log: LogStore, number: u64, record: NodeRecord) -> io::Result<()> {
    let summary = log.summary()?;
    let term = summary.vote.map_or(0, |vote| vote.leader_id.term) + 1;
    let index = summary.last.map_or(0, |id| id.index) + 1;
    let nodes = BTreeMap::from([(number, record)]);
    let alone = Membership::new(vec![BTreeSet::from([number])], nodes).map_err(io::Error::other)?;
    log.save_vote(&Vote::new(term, number)).await?;
    let (tell, told) = <OneshotOf<TypeConfig> as Oneshot>::channel();
    let entry = Entry::new(log_id(term, index), Payload::Membership(alone));
    log.append([entry], IOFlushed::signal(tell)).await?;
    told.await.map_err(|_| io::Error::other("the log writer has stopped"))?
}
