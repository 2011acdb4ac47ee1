//! The log on disk, in the chunk files of `raft-log`.
//!
//! Every record has a checksum. An incomplete last record is removed when the log is opened; damage
//! anywhere else is an error. A flush thread of the library writes and syncs. After its first error
//! it never syncs again, because the kernel may have dropped the pages that it failed to write, and
//! all later appends fail.

use std::cmp::Ordering;
use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak, mpsc};
use std::time::Duration;

use bytes::Bytes;
use raft_log::api::raft_log_writer::RaftLogWriter;
use raft_log::codeq::{Decode, Encode};
use raft_log::{Config, RaftLog, Types};
use tokio::sync::oneshot;
use weft_identity::Cipher;

use super::{Done, LogSummary, opened, sealed, torn};
use crate::directory;
use crate::types::{LogId, Vote, log_id};

/// Limits of the entries kept in memory for replication, by number and by size. The library's
/// defaults are 100,000 and 1 GiB.
const CACHE_ENTRIES: usize = 4096;
const CACHE_BYTES: usize = 4 * 1024 * 1024;
/// Size of a chunk file; purged entries are deleted one chunk at a time.
pub(crate) const CHUNK_BYTES: usize = 16 * 1024 * 1024;
/// Buffer size for reading a chunk at startup.
const READ_BUFFER_BYTES: usize = 1024 * 1024;
/// Maximum size of unsynced data; writers wait above it.
const QUEUE_BYTES: usize = 16 * 1024 * 1024;
/// Time for which a sync collects further writes: enough for those that are queued. Proposals are
/// batched before they get here, and a timed sleep would take at least 50 µs.
const GROUP_WAIT: Duration = Duration::from_micros(2);
/// Time for which a new commit point waits for entries to be written with.
const COMMIT_DELAY: Duration = Duration::from_millis(20);
/// Maximum size of a payload when reading: a damaged length must not allocate all memory.
const MAX_PAYLOAD_BYTES: u32 = 64 * 1024 * 1024;
/// Extensions of the directory while a log is rewritten: for the new log and for the former one.
const NEXT: &str = "next";
const FORMER: &str = "former";

/// The log in one directory, shared by all clones.
#[derive(Clone, Debug)]
pub(crate) struct DiskLog(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    log: Mutex<RaftLog<Records>>,
    /// Whether a timer will write the commit point.
    commit_due: AtomicBool,
}

impl Shared {
    fn write_commit(&self) {
        if self.commit_due.swap(false, Relaxed)
            && let Ok(mut log) = self.log.lock()
        {
            // After an error the log refuses the next append, which stops the engine.
            let _ = log.flush(false, None);
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.write_commit();
    }
}

impl DiskLog {
    /// Opens or creates the log in `dir`.
    ///
    /// # Errors
    /// The directory is in use, or damaged anywhere but in an incomplete last record.
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        let (next, former) = (dir.with_extension(NEXT), dir.with_extension(FORMER));
        // A rewrite was interrupted between its two renames.
        if !dir.exists() && former.exists() {
            fs::rename(&former, dir)?;
        }
        directory::remove_dir(&next)?;
        directory::remove_dir(&former)?;
        Ok(DiskLog(Arc::new(Shared { log: Mutex::new(open(dir)?), commit_due: false.into() })))
    }

    /// Rewrites the log with the payload that `change` returns for each entry, and locks it
    /// meanwhile. After a crash either the former or the new log is there.
    fn rewrite(&self, change: impl Fn(LogId, Bytes) -> io::Result<Bytes>) -> io::Result<()> {
        let mut log = self.lock()?;
        let dir = Path::new(&log.config().wal.dir).to_owned();
        let (next, former) = (dir.with_extension(NEXT), dir.with_extension(FORMER));
        directory::remove_dir(&next)?;
        directory::remove_dir(&former)?;
        copy(&log, &next, change)?;
        // The log's thread may still have work for files with their current names.
        log.wait_worker_idle()?;
        fs::rename(&dir, &former)?;
        let renamed = fs::rename(&next, &dir).and_then(|()| directory::sync_parent(&dir));
        match renamed.and_then(|()| open(&dir)) {
            Ok(new) => *log = new,
            Err(error) => {
                directory::remove_dir(&dir)?;
                fs::rename(&former, &dir)?;
                return Err(error);
            }
        }
        directory::remove_dir(&former)
    }

    /// Returns a handle that does not keep the log open.
    pub(crate) fn weak(&self) -> WeakLog {
        WeakLog(Arc::downgrade(&self.0))
    }

    pub(super) fn summary(&self) -> io::Result<LogSummary> {
        let log = self.lock()?;
        let state = log.log_state();
        let id = |id: Option<&(u64, u64)>| id.map(|(term, index)| log_id(*term, *index));
        Ok(LogSummary {
            vote: state.vote().map(|vote| vote.0),
            committed: id(state.committed()),
            purged: id(state.purged()),
            last: id(state.last()),
        })
    }

    pub(super) async fn read(
        &self,
        from: u64,
        to: u64,
        limit: usize,
    ) -> io::Result<Vec<(LogId, Bytes)>> {
        let this = self.clone();
        // Old entries are read from disk, which would block the runtime's threads.
        let task = tokio::task::spawn_blocking(move || this.read_blocking(from, to, limit));
        task.await.map_err(io::Error::other)?
    }

    fn read_blocking(&self, from: u64, to: u64, limit: usize) -> io::Result<Vec<(LogId, Bytes)>> {
        let mut found = Vec::new();
        if from >= to {
            return Ok(found);
        }
        let log = self.lock()?;
        let mut size = 0_usize;
        for entry in log.read(from, to) {
            let ((term, index), RawPayload(bytes)) = entry?;
            size = size.saturating_add(bytes.len());
            found.push((log_id(term, index), bytes));
            if size >= limit {
                break;
            }
        }
        Ok(found)
    }

    pub(super) async fn save_vote(&self, vote: Vote) -> io::Result<()> {
        self.write_and_sync(|log| log.save_vote(RawVote(vote)).map(drop)).await
    }

    /// Saves the commit point; it becomes durable with the next sync.
    pub(super) fn save_committed(&self, committed: LogId) -> io::Result<()> {
        let mut log = self.lock()?;
        let raw = raw_id(committed);
        let state = log.log_state();
        // A snapshot can move the commit point beyond the log before the log is purged.
        if state.committed() >= Some(&raw) || state.last() < Some(&raw) {
            return Ok(());
        }
        log.commit(raw)?;
        if !self.0.commit_due.swap(true, Relaxed) {
            let shared = Arc::downgrade(&self.0);
            tokio::spawn(async move {
                tokio::time::sleep(COMMIT_DELAY).await;
                shared.upgrade().inspect(|shared| shared.write_commit());
            });
        }
        Ok(())
    }

    pub(super) fn append(&self, entries: Vec<(LogId, Bytes)>, done: Done) -> io::Result<()> {
        let mut log = self.lock()?;
        log.append(entries.into_iter().map(|(id, bytes)| (raw_id(id), RawPayload(bytes))))?;
        log.flush(true, Some(WhenSynced(done)))
    }

    pub(super) async fn truncate_after(&self, keep: Option<LogId>) -> io::Result<()> {
        let first_cut = keep.map_or(0, |id| id.index + 1);
        let cut = move |log: &mut RaftLog<Records>| {
            let after_last = log.log_state().last().map_or(0, |(_, index)| index + 1);
            // The library's log refuses to truncate behind its end.
            if first_cut >= after_last { Ok(()) } else { log.truncate(first_cut).map(drop) }
        };
        self.write_and_sync(cut).await
    }

    pub(super) async fn purge(&self, upto: LogId) -> io::Result<()> {
        self.write_and_sync(|log| log.purge(raw_id(upto)).map(drop)).await
    }

    async fn write_and_sync(
        &self,
        write: impl FnOnce(&mut RaftLog<Records>) -> io::Result<()>,
    ) -> io::Result<()> {
        let (tell, told) = oneshot::channel();
        {
            let mut log = self.lock()?;
            write(&mut log)?;
            // The receiver is gone only if the caller has given up.
            let done: Done = Box::new(move |result| drop(tell.send(result)));
            log.flush(true, Some(WhenSynced(done)))?;
        }
        told.await.map_err(|_| io::Error::other("the log writer has stopped"))?
    }

    fn lock(&self) -> io::Result<MutexGuard<'_, RaftLog<Records>>> {
        // A panic inside the library can leave its tables inconsistent.
        self.0.log.lock().map_err(|_: PoisonError<_>| io::Error::other("the log writer panicked"))
    }
}

fn open(dir: &Path) -> io::Result<RaftLog<Records>> {
    directory::make_private_dir(dir)?;
    let mut config = Config::new(dir.display());
    config.log_cache_max_items = Some(CACHE_ENTRIES);
    config.log_cache_capacity = Some(CACHE_BYTES);
    config.wal.chunk_max_size = Some(CHUNK_BYTES);
    config.wal.read_buffer_size = Some(READ_BUFFER_BYTES);
    config.wal.flush_queue_max_bytes = Some(QUEUE_BYTES);
    config.wal.flush_batch_wait = Some(GROUP_WAIT);
    config.wal.truncate_incomplete_record = Some(true);
    let config = Arc::new(config);
    let log = torn::open(dir, || RaftLog::open(Arc::clone(&config)))?;
    directory::make_files_private(dir)?;
    Ok(log)
}

/// Creates a log in `dir` with the contents of `log`, synced.
fn copy(
    log: &RaftLog<Records>,
    dir: &Path,
    change: impl Fn(LogId, Bytes) -> io::Result<Bytes>,
) -> io::Result<()> {
    let mut new = open(dir)?;
    // Appending the entries moves the end to its position.
    let mut state = log.log_state().clone();
    state.set_last(state.purged().copied());
    new.update_state(state)?;
    for entry in log.read(0, u64::MAX) {
        let ((term, index), RawPayload(bytes)) = entry?;
        new.append([((term, index), RawPayload(change(log_id(term, index), bytes)?))])?;
    }
    let (tell, told) = mpsc::channel();
    // The receiver is used below.
    new.flush(true, Some(WhenSynced(Box::new(move |result| drop(tell.send(result))))))?;
    told.recv().map_err(|_| io::Error::other("the log writer has stopped"))?
}

/// A handle that does not keep the log open.
#[derive(Clone, Debug, Default)]
pub(crate) struct WeakLog(Weak<Shared>);

impl WeakLog {
    pub(crate) fn is_in_use(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// Encrypts all entries with the current key, if the log is still open.
    pub(crate) fn encrypt(&self, cipher: &Cipher) -> io::Result<()> {
        let Some(log) = self.0.upgrade() else { return Ok(()) };
        DiskLog(log)
            .rewrite(|id, bytes| Ok(sealed(cipher, id, opened(cipher, id, &bytes)?.into_owned())))
    }
}

fn raw_id(id: LogId) -> (u64, u64) {
    (id.leader_id.term, id.index)
}

/// Record types for the library's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Records;

impl Types for Records {
    /// Term and index.
    type LogId = (u64, u64);
    type LogPayload = RawPayload;
    type Vote = RawVote;
    type Callback = WhenSynced;
    type UserData = ();

    fn log_index(log_id: &(u64, u64)) -> u64 {
        log_id.1
    }

    fn payload_size(payload: &RawPayload) -> u64 {
        payload.0.len() as u64
    }
}

struct WhenSynced(Done);

impl raft_log::Callback for WhenSynced {
    fn send(self, result: io::Result<()>) {
        (self.0)(result);
    }
}

/// Decodes a vote or an entry from its format on disk, and encodes it again.
pub(crate) fn again(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut out = Vec::new();
    match bytes.split_first() {
        Some((0, rest)) => RawVote::decode(rest)?.encode(&mut out)?,
        Some((_, rest)) => RawPayload::decode(rest)?.encode(&mut out)?,
        None => return Err(io::ErrorKind::UnexpectedEof.into()),
    };
    Ok(out)
}

/// A vote, encoded as term, node, and whether a majority granted it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RawVote(Vote);

impl PartialOrd for RawVote {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        self.0.partial_cmp(&other.0)
    }
}

impl Encode for RawVote {
    fn encode<W: Write>(&self, mut w: W) -> io::Result<usize> {
        let mut n = self.0.leader_id.term.encode(&mut w)?;
        n += self.0.leader_id.voted_for.encode(&mut w)?;
        n += self.0.committed.encode(&mut w)?;
        Ok(n)
    }
}

impl Decode for RawVote {
    fn decode<R: Read>(mut r: R) -> io::Result<Self> {
        let (term, node) = (u64::decode(&mut r)?, u64::decode(&mut r)?);
        let mut vote = Vote::new(term, node);
        vote.committed = bool::decode(&mut r)?;
        Ok(RawVote(vote))
    }
}

/// A payload with its length, which has its own checksum. Otherwise a flipped bit in the length
/// could make the record reach beyond the end of the file, like an incomplete write, and all synced
/// records after it would be removed.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RawPayload(Bytes);

impl Encode for RawPayload {
    fn encode<W: Write>(&self, mut w: W) -> io::Result<usize> {
        let len = u32::try_from(self.0.len()).unwrap_or(u32::MAX);
        if len > MAX_PAYLOAD_BYTES {
            let message = format!("log entry of {len} bytes, limit {MAX_PAYLOAD_BYTES}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        let mut n = len.encode(&mut w)?;
        n += crc32fast::hash(&len.to_be_bytes()).encode(&mut w)?;
        w.write_all(&self.0)?;
        Ok(n + self.0.len())
    }
}

impl Decode for RawPayload {
    fn decode<R: Read>(mut r: R) -> io::Result<Self> {
        let (len, check) = (u32::decode(&mut r)?, u32::decode(&mut r)?);
        if len > MAX_PAYLOAD_BYTES || check != crc32fast::hash(&len.to_be_bytes()) {
            let message = format!("log entry with a damaged length of {len} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        let mut bytes = Vec::new();
        // Read incrementally: a damaged length then needs no more memory than the size of the file.
        let got = r.by_ref().take(u64::from(len)).read_to_end(&mut bytes)?;
        if got < len as usize {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(RawPayload(Bytes::from(bytes)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn records_round_trip(body: Vec<u8>, term: u64, node: u64, committed: bool) {
            let payload = RawPayload(Bytes::from(body));
            let mut bytes = Vec::new();
            let n = payload.encode(&mut bytes).expect("encodes");
            prop_assert_eq!(n, bytes.len());
            prop_assert_eq!(RawPayload::decode(bytes.as_slice()).expect("decodes"), payload);
            bytes.pop();
            prop_assert!(RawPayload::decode(bytes.as_slice()).is_err());

            let mut vote = Vote::new(term, node);
            vote.committed = committed;
            let mut bytes = Vec::new();
            RawVote(vote).encode(&mut bytes).expect("encodes");
            prop_assert_eq!(RawVote::decode(bytes.as_slice()).expect("decodes"), RawVote(vote));
        }

        #[test]
        fn random_records_do_not_panic(bytes: Vec<u8>) {
            let _ = RawPayload::decode(bytes.as_slice());
            let _ = RawVote::decode(bytes.as_slice());
        }
    }
}
