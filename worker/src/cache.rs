//! The last complete assignments, saved on disk. Without a manager, DNS names, virtual IPs and
//! links keep working, even after a restart of the daemon.

use std::{
    borrow::Cow,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use weft_model::{Assignments, assignments::Item};
use weft_proto::file;
use weft_proto::tls::Cipher;

/// Name of the file. A new version is written to a second file and renamed, so that a crash leaves
/// either the old or the new one.
const FILE: &str = "assignments";
/// Magic bytes of the file, which change with its format. A file of an unknown format is ignored.
const MAGIC: &[u8; 8] = b"weftasg1";

/// Error of saving the assignments.
#[derive(Debug, thiserror::Error)]
#[error("failed to save the assignments in {path}")]
pub struct CacheError {
    pub path: PathBuf,
    #[source]
    pub source: io::Error,
}

/// The saved assignments. Clones share the file.
#[derive(Clone, Debug)]
pub struct Cache {
    path: PathBuf,
    cipher: Cipher,
    /// Held while the file is written.
    writing: Arc<Mutex<()>>,
}

impl Cache {
    /// Uses an existing directory.
    pub fn new(directory: &Path, cipher: Cipher) -> Self {
        Self { path: directory.join(FILE), cipher, writing: Arc::default() }
    }

    /// Loads the assignments. Returns `None` if they are missing or damaged; the managers send them
    /// again.
    pub fn load(&self) -> Option<Assignments> {
        let stored = fs::read(&self.path).ok()?;
        let Ok(bytes) = self.cipher.open(FILE, &stored) else {
            tracing::warn!(path = %self.path.display(), "ignoring saved assignments: their key was lost with the last reboot");
            return None;
        };
        let rest = bytes.strip_prefix(MAGIC)?;
        let (sum, body) = rest.split_first_chunk::<4>()?;
        if crc32fast::hash(body) != u32::from_be_bytes(*sum) {
            tracing::warn!(path = %self.path.display(), "ignoring saved assignments: the file is damaged");
            return None;
        }
        rmp_serde::from_slice(body).ok()
    }

    /// Replaces the saved assignments.
    ///
    /// # Errors
    /// If the disk fails; the previous assignments are then kept.
    pub fn save(&self, assignments: &Assignments) -> Result<(), CacheError> {
        self.write(assignments).map_err(|source| CacheError { path: self.path.clone(), source })
    }

    fn write(&self, assignments: &Assignments) -> io::Result<()> {
        let body =
            rmp_serde::to_vec_named(&without_secrets(assignments)).map_err(io::Error::other)?;
        let sum = crc32fast::hash(&body).to_be_bytes();
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        self.replace(&[&MAGIC[..], &sum, &body].concat())
    }

    fn replace(&self, bytes: &[u8]) -> io::Result<()> {
        file::replace(&self.path, &self.cipher.seal(FILE, bytes))
    }

    /// Writes the assignments again with the current key.
    ///
    /// # Errors
    /// If the disk fails; the previous file is then kept.
    pub fn encrypt(&self) -> io::Result<()> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let Ok(stored) = fs::read(&self.path) else { return Ok(()) };
        // Unreadable contents count as missing.
        self.cipher.open(FILE, &stored).map_or(Ok(()), |bytes| self.replace(&bytes))
    }

    /// Deletes the assignments after the node has left its cluster.
    pub fn erase(&self) {
        // Fails if there is no file. Any other file is replaced by the next save.
        let _ = fs::remove_file(&self.path);
    }
}

/// Running containers have their secrets; the managers send those of starting tasks again.
fn without_secrets(assignments: &Assignments) -> Cow<'_, Assignments> {
    let is_secret = |item: &Item| matches!(item, Item::Secret(_));
    let mut kept = Cow::Borrowed(assignments);
    if assignments.items.values().any(is_secret) {
        kept.to_mut().items.retain(|_, item| !is_secret(item));
    }
    kept
}

#[cfg(test)]
mod tests {
    use weft_model::{TaskId, assignments::Key};

    use super::*;

    #[test]
    fn saved_assignments_are_loaded_without_secrets_and_damage_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let cache = Cache::new(directory.path(), Cipher::default());
        assert_eq!(cache.load(), None);
        let set = Assignments { revision: 7, ..Assignments::default() };
        let mut with_secret = set.clone();
        let key = Key::TaskSecret(TaskId::from_bytes([1; 32]), 0);
        with_secret.items.insert(key, Item::Secret(Ok(b"hunter2".to_vec().into())));
        cache.save(&with_secret).unwrap();
        assert_eq!(cache.load(), Some(set));
        let path = directory.path().join(FILE);
        let whole = fs::read(&path).unwrap();
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            fs::write(&path, &damaged).unwrap();
            assert_eq!(cache.load(), None, "byte {at}");
            fs::write(&path, &whole[..at]).unwrap();
            assert_eq!(cache.load(), None, "cut at {at}");
        }
        cache.erase();
        assert_eq!(cache.load(), None);
    }
}
