//! Finds the file systems that have stopped answering while containers use them.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use nix::{errno::Errno, sys::statvfs::statvfs};

use super::readings::Readings;

/// Time for a file system to answer. A busy file server may need some seconds.
const PATIENCE: Duration = Duration::from_secs(10);
/// Errors of a mount whose server is gone, if it does not hang.
const GONE: [Errno; 5] =
    [Errno::EIO, Errno::ENOTCONN, Errno::EHOSTDOWN, Errno::ESTALE, Errno::ETIMEDOUT];

static ERRORS: Readings<PathBuf, Errno> = Readings::new();

/// Returns the paths whose file systems have not answered since an earlier call. Never blocks.
pub fn among(paths: &BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    // Unlike stat(2), this call is never answered from a cache.
    let gone = ERRORS.advance(paths, |path| statvfs(path).err().filter(|it| GONE.contains(it)));
    gone.into_keys().chain(ERRORS.overdue(PATIENCE)).collect()
}
