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

/// Replaces a file atomically and syncs it to disk. Only its owner can read the new file.
///
/// # Errors
/// If the disk fails; the previous file is then kept.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut next = path.as_os_str().to_owned();
    next.push(UNFINISHED);
    blocking(|| {
        replace_through(next.as_ref(), path, |file| file.write_all(bytes))?;
        sync_parent(path)
    })
}

/// Creates `next`, lets `fill` write it, syncs it, renames it to `path`, and returns it open. The new
/// name outlasts a power cut only after [`sync_parent`].
///
/// # Errors
/// If the disk or `fill` fails; the previous file is then kept.
pub fn replace_through(
    next: &Path,
    path: &Path,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<File> {
    // A leftover could have another mode, or be a link. If it stays, the next call fails.
    let _ = fs::remove_file(next);
    let mut file =
        OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(next)?;
    let replaced =
        fill(&mut file).and_then(|()| file.sync_all()).and_then(|()| fs::rename(next, path));
    if replaced.is_err() {
        // It would take room on a disk that may be full.
        let _ = fs::remove_file(next);
    }
    replaced.map(|()| file)
}

pub fn sync_parent(path: &Path) -> io::Result<()> {
    // A bare name refers to the current directory.
    let directory = path.parent().filter(|directory| *directory != Path::new(""));
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, symlink};

    use super::*;

    #[test]
    fn file_is_the_old_one_until_the_new_one_is_whole() {
        let dir = tempfile::tempdir().unwrap();
        let [path, next, other] = ["a", "a.new", "other"].map(|name| dir.path().join(name));
        symlink(&other, &next).unwrap();
        replace(&path, b"old").unwrap();
        assert!(!other.exists(), "a leftover link is not followed");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        let failed = replace_through(&next, &path, |file| {
            file.write_all(b"n")?;
            assert_eq!(fs::read(&path)?, b"old");
            Err(io::ErrorKind::StorageFull.into())
        });
        assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!((fs::read(&path).unwrap(), next.exists()), (b"old".to_vec(), false));
    }
}
