//! Manifests that were read before, on the disk. Docker Hub counts each download of one as a pull.

use std::{
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use tokio::task::spawn_blocking;

use crate::{digest::Digest, name::ImageName};

/// Maximum number of manifests. The least recently used go first.
const MAX_ENTRIES: usize = 512;
/// Maximum size of a manifest that is kept. The indexes of official images have about 10 KiB.
const MAX_SIZE: usize = 64 << 10;

/// The manifests of one repository. A missing or damaged file only causes a download.
pub(super) struct Cache<'a> {
    pub(super) directory: Option<&'a Path>,
    pub(super) name: &'a ImageName,
}

impl Cache<'_> {
    pub(super) async fn get(&self, digest: Digest) -> Option<Bytes> {
        let path = self.path(digest)?;
        let read = move || {
            let bytes = fs::read(&path).ok().filter(|bytes| Digest::of(bytes) == digest)?;
            // A wrong time only changes the order of removal.
            let _ =
                fs::File::open(&path).and_then(|f| f.set_modified(std::time::SystemTime::now()));
            Some(Bytes::from(bytes))
        };
        spawn_blocking(read).await.ok()?
    }

    pub(super) async fn put(&self, digest: Digest, bytes: Bytes) {
        let Some(path) = self.path(digest).filter(|_| bytes.len() <= MAX_SIZE) else { return };
        if let Ok(Err(error)) = spawn_blocking(move || write(&path, &bytes)).await {
            tracing::debug!(%digest, %error, "failed to keep a manifest");
        }
    }

    /// The repository is part of the key, so that access to one reveals nothing of another.
    fn path(&self, digest: Digest) -> Option<PathBuf> {
        let key = Digest::of(self.name.with_digest(digest).to_string().as_bytes());
        Some(self.directory?.join(key.hex()))
    }
}

fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let directory = path.parent().ok_or(io::ErrorKind::NotFound)?;
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let mut entries: Vec<_> = fs::read_dir(directory)?.flatten().collect();
    if entries.len() >= MAX_ENTRIES {
        entries.sort_by_cached_key(|entry| entry.metadata().and_then(|meta| meta.modified()).ok());
        for old in &entries[..=entries.len() - MAX_ENTRIES] {
            fs::remove_file(old.path())?;
        }
    }
    fs::write(path, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn cache_is_limited_and_ignores_damaged_files_and_other_repositories() {
        let directory = tempfile::tempdir().unwrap();
        let (name, other): (ImageName, ImageName) = ("a".parse().unwrap(), "b".parse().unwrap());
        let cache = Cache { directory: Some(directory.path()), name: &name };
        for text in (0..MAX_ENTRIES + 3).map(|n| n.to_string()).chain(["last".to_owned()]) {
            cache.put(Digest::of(text.as_bytes()), text.into()).await;
        }
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), MAX_ENTRIES);
        let digest = Digest::of(b"last");
        assert_eq!(cache.get(digest).await, Some("last".into()));
        assert_eq!(Cache { directory: cache.directory, name: &other }.get(digest).await, None);
        fs::write(cache.path(digest).unwrap(), "la").unwrap();
        assert_eq!(cache.get(digest).await, None);
    }
}
