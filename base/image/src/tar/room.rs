//! Keeps unpacking from filling the disk.

use std::os::fd::OwnedFd;

use nix::sys::statvfs::fstatvfs;

use super::{Error, lossy};

/// Bytes written between two looks at the disk, which others fill, too.
const STEP: u64 = 1 << 20;
/// Space that an entry takes besides its content: about a block.
const ENTRY: u64 = 4 << 10;

pub(super) struct Room<'a> {
    disk: &'a OwnedFd,
    reserve: u64,
    /// Bytes that may be written before the next look.
    allowed: u64,
}

impl<'a> Room<'a> {
    pub(super) fn new(disk: &'a OwnedFd, reserve: u64) -> Self {
        Self { disk, reserve, allowed: 0 }
    }

    /// Accounts for a new entry. A large file that does not fit is refused before it is written.
    pub(super) fn begin(&mut self, path: &[u8], size: u64) -> Result<(), Error> {
        if size > STEP {
            self.allowed = 0;
        }
        self.take(path, ENTRY, size + ENTRY)
    }

    /// Accounts for `now` bytes of an entry that has `size` bytes still to be written, and fails
    /// if those do not fit.
    pub(super) fn take(&mut self, path: &[u8], now: u64, size: u64) -> Result<(), Error> {
        if now > self.allowed {
            let disk = fstatvfs(self.disk).map_err(|errno| Error::unpack(path)(errno.into()))?;
            let (free, reserve) =
                (disk.blocks_available() as u64 * disk.fragment_size() as u64, self.reserve);
            let room = free.saturating_sub(reserve);
            // Some file systems have no size.
            if room < size && disk.blocks() > 0 {
                return Err(Error::DiskFull { path: lossy(path), size, free, reserve });
            }
            self.allowed = room.min(STEP);
        }
        self.allowed = self.allowed.saturating_sub(now);
        Ok(())
    }
}
