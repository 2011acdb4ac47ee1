//! Free disk space, checked before anything is written for a caller.
//!
//! The Raft library stops at the first failed write, and a process that was stopped by a full disk
//! cannot start again. So some space is reserved: below [`DiskSpace`]'s reserve only essential proposals
//! are taken, which leaves room for votes, snapshots, entries already proposed, and the first entry
//! of a new leader. Below a part of the reserve a manager also refuses entries from the leader. In
//! addition, blocks behind the end of the log are allocated in advance, in case something else
//! fills the disk.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statfs::{BTRFS_SUPER_MAGIC, statfs};
use nix::sys::statvfs::statvfs;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::Backend;
use crate::log::memory::MemoryDisk;

/// Fraction of the reserve below which entries from the leader are refused, too: one chunk of the
/// log with the default reserve.
const FLOOR_PART: u64 = 4;
/// Bytes allocated behind the end of the log.
const AHEAD_BYTES: u64 = 4 * 1024 * 1024;
/// The part of them that only votes may use. A vote has about 60.
const VOTE_BYTES: u64 = 256 * 1024;
/// Unit of `st_blocks`, regardless of the file system's block size (stat(2)).
const STAT_BLOCK_BYTES: u64 = 512;
/// Time for which the free space is remembered: every proposal and message asks for it.
const REMEMBERED: Duration = Duration::from_millis(10);
/// Extension of the log's chunk files.
const CHUNK: &str = ".wal";

/// Free space of a store's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Space {
    /// Above the reserve.
    #[default]
    Enough,
    /// Below the reserve: only essential proposals are taken.
    Low,
    /// So low that entries from the leader are refused, too.
    Out,
}

/// The disk of a store and its reserve.
#[derive(Clone, Debug)]
pub(crate) struct DiskSpace {
    place: SpaceSource,
    /// Reserve in bytes.
    pub(crate) reserve: u64,
}

#[derive(Clone, Debug)]
enum SpaceSource {
    Disk { dir: PathBuf, log: PathBuf, last: Arc<Mutex<Option<(Instant, u64)>>> },
    Memory(MemoryDisk),
}

impl DiskSpace {
    /// Creates the disk of `backend`, whose log is in the directory `log`.
    pub(crate) fn new(backend: &Backend, log: &str, reserve: u64) -> Self {
        let place = match backend {
            Backend::Disk(dir) => {
                SpaceSource::Disk { dir: dir.clone(), log: dir.join(log), last: Arc::default() }
            }
            Backend::Memory(disk) => SpaceSource::Memory(disk.clone()),
        };
        DiskSpace { place, reserve }
    }

    /// Returns the free bytes. If they cannot be determined, the disk counts as free: its own
    /// errors are more precise.
    pub(crate) fn free(&self) -> u64 {
        match &self.place {
            SpaceSource::Disk { dir, last, .. } => {
                let mut last = last.lock();
                last.take_if(|(at, _)| at.elapsed() > REMEMBERED);
                last.get_or_insert_with(|| (Instant::now(), free_bytes(dir))).1
            }
            SpaceSource::Memory(disk) => disk.free(),
        }
    }

    pub(crate) fn space(&self) -> Space {
        match self.free() {
            free if free >= self.reserve => Space::Enough,
            free if free >= self.reserve / FLOOR_PART => Space::Low,
            _ => Space::Out,
        }
    }

    /// Returns whether the log can grow by `bytes` without a new block or file.
    pub(crate) fn is_allocated(&self, bytes: u64) -> bool {
        let SpaceSource::Disk { log, .. } = &self.place else { return false };
        // Btrfs overwrites no block, and needs free ones for its metadata.
        if statfs(log).is_ok_and(|disk| disk.filesystem_type() == BTRFS_SUPER_MAGIC) {
            return false;
        }
        let chunk = newest_chunk(log).ok().flatten().and_then(|path| path.metadata().ok());
        chunk.is_some_and(|chunk| {
            let allocated =
                (chunk.blocks() * STAT_BLOCK_BYTES).min(crate::log::disk::CHUNK_BYTES as u64);
            chunk.len() + bytes + VOTE_BYTES <= allocated
        })
    }

    /// Allocates blocks behind the end of the log.
    pub(crate) fn keep_ahead(&self) -> io::Result<()> {
        match &self.place {
            SpaceSource::Disk { log, .. } => {
                newest_chunk(log)?.map_or(Ok(()), |chunk| allocate_ahead(&chunk))
            }
            SpaceSource::Memory(_) => Ok(()),
        }
    }
}

fn free_bytes(dir: &Path) -> u64 {
    statvfs(dir).map_or(u64::MAX, |it| it.blocks_available().saturating_mul(it.fragment_size()))
}

/// Returns the chunk file that is written to: the one with the highest number.
fn newest_chunk(log: &Path) -> io::Result<Option<PathBuf>> {
    let mut newest = None;
    for entry in fs::read_dir(log)? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with(CHUNK) {
            newest = newest.max(Some(path));
        }
    }
    Ok(newest)
}

fn allocate_ahead(chunk: &Path) -> io::Result<()> {
    let file: File = OpenOptions::new().write(true).open(chunk)?;
    let about = file.metadata()?;
    // Allocate more once half is used.
    if about.blocks() * STAT_BLOCK_BYTES >= about.len() + AHEAD_BYTES / 2 {
        return Ok(());
    }
    let (from, bytes) = (about.len().cast_signed(), AHEAD_BYTES.cast_signed());
    match fallocate(&file, FallocateFlags::FALLOC_FL_KEEP_SIZE, from, bytes) {
        // On file systems without `fallocate` only the reserve remains.
        Ok(()) | Err(Errno::EOPNOTSUPP) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Returns whether a majority of `voters` has enough disk space.
pub(crate) fn majority_has_room(voters: &[u64], short: &BTreeSet<u64>) -> bool {
    let able = voters.iter().filter(|voter| !short.contains(voter)).count();
    able * 2 > voters.len()
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn blocks_are_allocated_behind_the_end_of_the_log() {
        let dir = tempfile::tempdir().expect("a directory");
        let log = dir.path().join("log");
        fs::create_dir(&log).expect("makes it");
        for name in ["r-000.wal", "r-001.wal", "LOCK"] {
            File::create(log.join(name)).expect("makes it").write_all(b"vote").expect("writes");
        }
        let room = DiskSpace::new(&Backend::Disk(dir.path().to_owned()), "log", 1);
        assert!(!room.is_allocated(1));
        room.keep_ahead().expect("the file system can");
        assert!(room.is_allocated(AHEAD_BYTES / 2) && !room.is_allocated(AHEAD_BYTES));
        let about = |name: &str| fs::metadata(log.join(name)).expect("is there");
        assert!(about("r-001.wal").blocks() * STAT_BLOCK_BYTES >= AHEAD_BYTES);
        assert_eq!(about("r-001.wal").len(), 4, "its end stays where it was");
        assert!(about("r-000.wal").blocks() * STAT_BLOCK_BYTES < AHEAD_BYTES);
    }

    #[test]
    fn a_disk_is_low_before_it_is_out() {
        let disk = MemoryDisk::default();
        let room = DiskSpace::new(&Backend::Memory(disk.clone()), "log", 100);
        let table = [(u64::MAX, Space::Enough), (100, Space::Enough), (99, Space::Low)];
        for (free, space) in table.into_iter().chain([(25, Space::Low), (24, Space::Out)]) {
            disk.set_free(free);
            assert_eq!(room.space(), space, "{free} bytes");
        }
    }

    #[test]
    fn a_majority_is_more_than_half() {
        let table = [(&[1][..], &[][..], true), (&[1], &[1], false), (&[1, 2, 3], &[2], true)];
        for (voters, short, expected) in
            table.into_iter().chain([(&[1, 2, 3][..], &[2, 3][..], false), (&[1, 2], &[1], false)])
        {
            let short = short.iter().copied().collect();
            assert_eq!(majority_has_room(voters, &short), expected, "{voters:?} {short:?}");
        }
    }
}
