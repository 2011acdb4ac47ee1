//! Atomic replacement of files.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use tokio::runtime::{Handle, RuntimeFlavor};

/// Suffix of a new file before it is renamed. A crash may leave it behind.
pub const UNFINISHED: &str = ".new";

/// Runs `work`, which may wait for a disk. Another thread takes over the asynchronous tasks of this
/// one meanwhile, so that a busy disk delays no heartbeat.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Replaces a file atomically and syncs it to disk. Only root can read the new file.
///
/// # Errors
/// If the disk fails; the previous file is then kept.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut next = path.as_os_str().to_owned();
    next.push(UNFINISHED);
    blocking(|| {
        let mut file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&next)?;
        file.write_all(bytes)?;
        file.sync_data()?;
        fs::rename(&next, path)?;
        // A bare name refers to the current directory.
        let directory = path.parent().filter(|directory| *directory != Path::new(""));
        File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
    })
}
