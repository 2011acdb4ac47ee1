//! The use of a file system.

use nix::sys::statvfs::Statvfs;

/// Used shares in percent, as `df` computes them; 0 without a fixed limit.
#[derive(Clone, Copy, Debug)]
pub struct DiskUse {
    pub blocks: u64,
    pub inodes: u64,
}

impl DiskUse {
    pub fn of(disk: &Statvfs) -> Self {
        Self {
            blocks: percent(
                disk.blocks().saturating_sub(disk.blocks_free()),
                disk.blocks_available(),
            ),
            inodes: percent(disk.files().saturating_sub(disk.files_free()), disk.files_available()),
        }
    }

    /// A disk is as full as the scarcer of the two.
    pub fn percent(self) -> u64 {
        self.blocks.max(self.inodes)
    }
}

/// The width of the counts depends on the system.
fn percent(used: impl Into<u64>, available: impl Into<u64>) -> u64 {
    let used = used.into();
    used.saturating_mul(100).div_ceil(used.saturating_add(available.into()).max(1))
}
