//! The Raft log: votes, entries and the commit point, on disk or in memory.
//!
//! [`LogStore`] implements the Raft library's interface on top of two backends with the same
//! operations. As the library requires, entries are readable as soon as `append` returns, and its
//! callback runs only once they are durable.

#[cfg(test)]
mod agree;
#[cfg(test)]
mod cuts;
pub(crate) mod disk;
pub(crate) mod memory;
mod tail;
mod torn;

use std::borrow::Cow;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use parking_lot::{Mutex, MutexGuard};
use weft_identity::Cipher;

use super::codec;
use super::high_water_mark::DurableMark;
use super::types::{Entry, LogId, Payload, TypeConfig, Vote};
use disk::DiskLog;
use memory::MemoryLog;
use tail::Tail;

/// Size of the entries read for one replication message; at least one entry is always read. It
/// keeps append messages below [`super::message::MAX_MESSAGE_BYTES`].
const REPLICATION_READ_BYTES: usize = 1024 * 1024;

/// State of a log besides its entries.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LogSummary {
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    pub(crate) last: Option<LogId>,
}

/// Callback for an append, called once it is durable or has failed.
pub(crate) type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

#[derive(Clone, Debug)]
pub(crate) enum Backend {
    Disk(DiskLog),
    Memory(MemoryLog),
}

/// The log of one store, shared by all clones.
#[derive(Clone, Debug)]
pub(crate) struct LogStore {
    backend: Backend,
    cipher: Cipher,
    mark: Arc<DurableMark>,
    tail: Arc<Mutex<Tail>>,
}

impl LogStore {
    /// Wraps an opened log and sets the high-water mark to its contents.
    pub(crate) fn new(backend: Backend, cipher: Cipher) -> io::Result<Self> {
        let store = LogStore { backend, cipher, mark: Arc::default(), tail: Arc::default() };
        let summary = store.summary()?;
        if let Some(vote) = summary.vote {
            store.mark.voted(vote.leader_id.term);
        }
        if let Some(last) = summary.last {
            store.mark.flushed(last.leader_id.term, last.index);
        }
        Ok(store)
    }

    /// Returns the high-water mark of the durable log.
    pub(crate) fn mark(&self) -> Arc<DurableMark> {
        self.mark.clone()
    }

    pub(crate) fn summary(&self) -> io::Result<LogSummary> {
        match &self.backend {
            Backend::Disk(log) => log.summary(),
            Backend::Memory(log) => log.summary(),
        }
    }

    /// Reads the entries from `from` to before `to`, but stops once `limit` bytes are read.
    async fn read(&self, from: u64, to: u64, limit: usize) -> io::Result<Vec<Entry>> {
        if let Some(entries) = self.tail().read(from, to) {
            return Ok(entries);
        }
        let raw = match &self.backend {
            Backend::Disk(log) => log.read(from, to, limit).await?,
            Backend::Memory(log) => log.read(from, to, limit)?,
        };
        raw.into_iter().map(|(id, bytes)| self.decode_entry(id, &bytes)).collect()
    }

    fn tail(&self) -> MutexGuard<'_, Tail> {
        self.tail.lock()
    }

    fn decode_entry(&self, log_id: LogId, bytes: &[u8]) -> io::Result<Entry> {
        let bytes = opened(&self.cipher, log_id, bytes)?;
        let payload = codec::decode::<Payload>("a log entry", &bytes).map_err(invalid)?;
        Ok(Entry { log_id, payload })
    }

    fn encode_entry(&self, entry: &Entry) -> io::Result<(LogId, Bytes)> {
        let bytes = codec::encode("a log entry", &entry.payload).map_err(invalid)?;
        Ok((entry.log_id, sealed(&self.cipher, entry.log_id, bytes)))
    }
}

/// Returns the payload of an entry as stored on disk.
fn sealed(cipher: &Cipher, id: LogId, payload: Vec<u8>) -> Bytes {
    match cipher.seal(&place(id), &payload) {
        Cow::Owned(sealed) => Bytes::from(sealed),
        Cow::Borrowed(_) => Bytes::from(payload),
    }
}

fn opened<'a>(cipher: &Cipher, id: LogId, stored: &'a [u8]) -> io::Result<Cow<'a, [u8]>> {
    let place = place(id);
    cipher.open(&place, stored).map_err(|error| invalid(format!("{place}: {error}")))
}

/// Identifies an entry for encryption, so that it cannot be moved to another position.
fn place(id: LogId) -> String {
    format!("log entry {}-{}", id.leader_id.term, id.index)
}

pub(crate) fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Returns the first index of `range` and the one after its last.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(at) => *at,
        Bound::Excluded(at) => at.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(at) => at.saturating_add(1),
        Bound::Excluded(at) => *at,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (from, to) = bounds(&range);
        self.read(from, to, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        self.read(from, to, REPLICATION_READ_BYTES).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.summary()?.vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let summary = self.summary()?;
        Ok(LogState { last_purged_log_id: summary.purged, last_log_id: summary.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        match &self.backend {
            Backend::Disk(log) => log.save_vote(*vote).await?,
            Backend::Memory(log) => log.save_vote(*vote).await?,
        }
        self.mark.voted(vote.leader_id.term);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Some(committed) = committed else { return Ok(()) };
        match &self.backend {
            Backend::Disk(log) => log.save_committed(committed),
            Backend::Memory(log) => log.save_committed(committed),
        }
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.summary()?.committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut raw = Vec::new();
        for entry in entries {
            let (id, bytes) = self.encode_entry(&entry)?;
            self.tail().push(entry, bytes.len());
            raw.push((id, bytes));
        }
        let Some((last, _)) = raw.last() else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let (mark, last) = (self.mark.clone(), *last);
        let done: Done = Box::new(move |result| {
            if result.is_ok() {
                mark.flushed(last.leader_id.term, last.index);
            }
            callback.io_completed(result);
        });
        match &self.backend {
            Backend::Disk(log) => log.append(raw, done),
            Backend::Memory(log) => log.append(raw, done),
        }
    }

    async fn truncate_after(&mut self, keep: Option<LogId>) -> io::Result<()> {
        *self.tail() = Tail::default();
        match &self.backend {
            Backend::Disk(log) => log.truncate_after(keep).await,
            Backend::Memory(log) => log.truncate_after(keep).await,
        }
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        *self.tail() = Tail::default();
        match &self.backend {
            Backend::Disk(log) => log.purge(upto).await,
            Backend::Memory(log) => log.purge(upto).await,
        }
    }
}
