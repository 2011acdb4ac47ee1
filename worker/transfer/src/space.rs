//! The size of a directory, and whether a copy fits on a disk.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result, failed};
use crate::progress::Progress;
use crate::walk::{self, Kind, Walk};

/// Space that a copy leaves to the daemon and to running containers; at most 5 % of the disk.
const RESERVE: u64 = 256 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size {
    /// Entries of any kind below the root.
    pub files: u64,
    /// Data without holes. A file with several names counts once.
    pub bytes: u64,
    /// Bytes on the disk.
    pub allocated: u64,
    pub inodes: u64,
}

impl Size {
    pub(crate) fn beyond(self, other: Self) -> Self {
        Self {
            files: self.files.saturating_sub(other.files),
            bytes: self.bytes.saturating_sub(other.bytes),
            allocated: self.allocated.saturating_sub(other.allocated),
            inodes: self.inodes.saturating_sub(other.inodes),
        }
    }
}

pub fn measure(directory: &Path, progress: &Progress) -> Result<Size> {
    let (mut size, mut seen) = (Size::default(), BTreeSet::new());
    let (_, mut walk) = Walk::new(&walk::open_root(directory)?)?;
    while let Some(entry) = walk.next_entry()? {
        progress.check()?;
        if matches!(entry.kind(), Kind::Socket | Kind::Device) {
            continue;
        }
        size.files += 1;
        if entry.shared_inode().is_none_or(|inode| seen.insert(inode)) {
            size.inodes += 1;
            size.bytes += entry.data();
            size.allocated += entry.allocated();
        }
    }
    Ok(size)
}

/// Checks that the file system of `directory` has room for `needed`, and some to spare.
pub fn check_space(directory: &Path, needed: Size) -> Result<()> {
    check(&walk::open_root(directory)?, needed)
}

pub(crate) fn check(directory: &OwnedFd, size: Size) -> Result<()> {
    let disk = rustix::fs::fstatvfs(directory).map_err(failed("read the free space of", b""))?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    let needed = size.allocated.saturating_add(RESERVE.min(bytes(disk.f_blocks) / 20));
    // A total of 0 means that there is no fixed limit.
    if disk.f_blocks != 0 && needed > bytes(disk.f_bavail) {
        return Err(Error::NoSpace { needed, free: bytes(disk.f_bavail) });
    }
    if disk.f_files != 0 && size.inodes > disk.f_favail {
        return Err(Error::NoInodes { needed: size.inodes, free: disk.f_favail });
    }
    Ok(())
}
