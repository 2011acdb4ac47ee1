//! Recovers a log whose last write a power cut has torn.
//!
//! A file system may store the new length of a file before all of its data, so that the last sectors
//! read as zeros. ext4 does that with preallocated blocks. The library removes such an end only if the
//! zeros begin with a record. Zeros that data follows stay an error: that data may have been synced.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// The smallest unit that a disk writes.
const SECTOR_BYTES: usize = 512;

/// Calls `open`, and if that fails, once more without the unwritten end of the newest file.
pub(super) fn open<T>(dir: &Path, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let damage = match open() {
        // `WouldBlock` means that another process has the log.
        Err(error) if error.kind() != io::ErrorKind::WouldBlock => error,
        other => return other,
    };
    let Some(path) = newest_chunk(dir)? else { return Err(damage) };
    let bytes = fs::read(&path)?;
    let Some(written) = written_length(&bytes) else { return Err(damage) };
    let file = File::options().write(true).open(&path)?;
    file.set_len(written as u64)?;
    let Ok(log) = open() else {
        // The damage is elsewhere. This puts the zeros back.
        file.set_len(bytes.len() as u64)?;
        return Err(damage);
    };
    tracing::warn!(path = %path.display(), zeros = bytes.len() - written, "removed the torn end of the Raft log");
    Ok(log)
}

fn newest_chunk(dir: &Path) -> io::Result<Option<PathBuf>> {
    let paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
    Ok(paths.into_iter().max())
}

/// Returns the length without the zeros at the end, if they fill the last sector.
fn written_length(bytes: &[u8]) -> Option<usize> {
    let written = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    (written.next_multiple_of(SECTOR_BYTES) < bytes.len()).then_some(written)
}
