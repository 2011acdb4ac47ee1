//! The last complete assignments, saved on disk. Without a manager, DNS names, virtual IPs and
//! links keep working, even after a restart of the daemon.
//!
//! Large assignments are written once; a second file has the changes since then.

mod environments;

use std::{
    borrow::Cow,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weft_identity::Cipher;
use weft_model::{Assignments, Change, assignments::Item};
use weft_proto::file;

use self::environments::Environments;

/// Name of the file. A new version is written to a second file and renamed, so that a crash leaves
/// either the old or the new one.
const FILE: &str = "assignments";
const CHANGES_FILE: &str = "assignments.changes";
/// Magic bytes of the files, which change with their format. A file of an unknown format is ignored.
const SMALL: &[u8; 8] = b"weftasg1";
const LARGE: &[u8; 8] = b"weftasg2";
const CHANGES: &[u8; 8] = b"weftchg1";
/// Encoded size from which assignments count as large.
const LARGE_BYTES: usize = 64 * 1024;

#[derive(Debug, thiserror::Error)]
#[error("failed to save the assignments in {path}")]
pub struct CacheError {
    pub path: PathBuf,
    #[source]
    pub source: io::Error,
}

/// The saved assignments. Clones share the files.
#[derive(Clone, Debug)]
pub struct Cache {
    directory: PathBuf,
    cipher: Cipher,
    /// Locked while a file is written.
    base: Arc<Mutex<Option<Base>>>,
    /// `None`: without a run directory, the variables of tasks stay in the assignments.
    environments: Arc<Mutex<Option<Environments>>>,
    /// Revision that was saved last; locked before `base`.
    revision: Arc<Mutex<Option<u64>>>,
}

/// The large assignments that were written last.
#[derive(Debug)]
struct Base {
    assignments: Assignments,
    checksum: u32,
    /// Bytes of changes that may still be written. At first as many as the base has: writing it
    /// again then at most doubles the cost, and makes the changes small.
    budget: usize,
}

#[derive(Serialize, Deserialize)]
struct SavedChanges {
    /// Revision and checksum of the base. After a crash, the file may belong to an earlier one.
    base: (u64, u32),
    revision: u64,
    changes: Vec<Change>,
}

impl Cache {
    /// Uses an existing directory.
    pub fn new(directory: &Path, cipher: Cipher) -> Self {
        let (base, environments, revision) = Default::default();
        Self { directory: directory.to_owned(), cipher, base, environments, revision }
    }

    /// Keeps the variables of tasks in a run directory.
    #[must_use]
    pub fn with_run_dir(self, run_dir: Option<&Path>) -> Self {
        *self.environments.lock() = run_dir.map(Environments::open);
        self
    }

    /// Loads the assignments. Returns `None` if they are missing or damaged; the managers send them
    /// again.
    pub fn load(&self) -> Option<Assignments> {
        let body = self.read(FILE, &[SMALL, LARGE])?;
        let mut assignments: Assignments = weft_proto::msgpack::decode(&body).ok()?;
        if self.directory.join(CHANGES_FILE).exists() {
            let saved: SavedChanges =
                weft_proto::msgpack::decode(&self.read(CHANGES_FILE, &[CHANGES])?).ok()?;
            if saved.base == (assignments.revision, crc32fast::hash(&body)) {
                assignments.take(saved.changes, saved.revision);
            }
        }
        if let Some(environments) = self.environments.lock().as_ref() {
            environments.restore(&mut assignments);
        }
        Some(assignments)
    }

    fn read(&self, name: &str, formats: &[&[u8; 8]]) -> Option<Vec<u8>> {
        let path = self.directory.join(name);
        let stored = fs::read(&path).ok()?;
        let Ok(bytes) = self.cipher.open(name, &stored) else {
            tracing::warn!(path = %path.display(), "ignoring saved assignments: their key was lost with the last reboot");
            return None;
        };
        let rest = formats.iter().find_map(|magic| bytes.strip_prefix(*magic))?;
        let (sum, body) = rest.split_first_chunk::<4>()?;
        if crc32fast::hash(body) != u32::from_be_bytes(*sum) {
            tracing::warn!(path = %path.display(), "ignoring saved assignments: the file is damaged");
            return None;
        }
        Some(body.to_vec())
    }

    /// Replaces the saved assignments.
    ///
    /// # Errors
    /// If the disk fails; the previous assignments are then kept.
    pub fn save(&self, assignments: &Assignments) -> Result<(), CacheError> {
        file::blocking(|| {
            let mut revision = self.revision.lock();
            *revision = Some(assignments.revision);
            self.save_any(assignments)
        })
    }

    /// Like [`Self::save`], but does nothing if another revision has been saved meanwhile.
    pub fn amend(&self, assignments: &Assignments) -> Result<(), CacheError> {
        let revision = file::blocking(|| self.revision.lock());
        match revision.is_none_or(|saved| saved == assignments.revision) {
            true => self.save_any(assignments),
            false => Ok(()),
        }
    }

    fn save_any(&self, assignments: &Assignments) -> Result<(), CacheError> {
        let failed = |source| CacheError { path: self.directory.join(FILE), source };
        let (kept, mut environments) = (without_secrets(assignments), self.environments.lock());
        let Some(environments) = environments.as_mut() else {
            return self.save_all_or_changes(kept).map_err(failed);
        };
        let kept = environments.take_from(kept).map_err(failed)?;
        self.save_all_or_changes(kept).map_err(failed)?;
        environments.keep_for(assignments);
        Ok(())
    }

    fn save_all_or_changes(&self, assignments: Cow<'_, Assignments>) -> io::Result<()> {
        let mut base = self.base.lock();
        if let Some(base) = base.as_mut().filter(|_| self.directory.join(FILE).exists()) {
            let body = encode(&base.changes_to(&assignments))?;
            if let Some(left) = base.budget.checked_sub(body.len()) {
                base.budget = left;
                return self.write(CHANGES_FILE, CHANGES, &body);
            }
        }
        *base = None;
        let body = encode(&assignments)?;
        let is_large = body.len() >= LARGE_BYTES;
        self.write(FILE, if is_large { LARGE } else { SMALL }, &body)?;
        self.remove(CHANGES_FILE);
        *base = is_large.then(|| Base {
            assignments: assignments.into_owned(),
            checksum: crc32fast::hash(&body),
            budget: body.len(),
        });
        Ok(())
    }

    fn write(&self, name: &str, magic: &[u8; 8], body: &[u8]) -> io::Result<()> {
        self.replace(name, &[&magic[..], &crc32fast::hash(body).to_be_bytes(), body].concat())
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        file::replace(&self.directory.join(name), &self.cipher.seal(name, bytes))
    }

    /// Writes the assignments again with the current key.
    ///
    /// # Errors
    /// If the disk fails; the previous file is then kept.
    pub fn encrypt(&self) -> io::Result<()> {
        let mut base = self.base.lock();
        // If this fails, the next save replaces both files.
        *base = None;
        [FILE, CHANGES_FILE].into_iter().try_for_each(|name| {
            let Ok(stored) = fs::read(self.directory.join(name)) else { return Ok(()) };
            // Unreadable contents count as missing.
            self.cipher.open(name, &stored).map_or(Ok(()), |bytes| self.replace(name, &bytes))
        })
    }

    /// Deletes the assignments after the node has left its cluster.
    pub fn erase(&self) {
        if let Some(environments) = self.environments.lock().as_mut() {
            environments.keep_for(&Assignments::default());
        }
        let mut base = self.base.lock();
        *base = None;
        self.remove(FILE);
        self.remove(CHANGES_FILE);
    }

    fn remove(&self, name: &str) {
        // Fails if there is no file. Any other file is replaced by the next save.
        let _ = fs::remove_file(self.directory.join(name));
    }
}

impl Base {
    fn changes_to(&self, next: &Assignments) -> SavedChanges {
        let patch = |change: &Change| {
            let Change::Set(key, new) = change else { return None };
            Change::patch(self.assignments.items.get(key)?, new)
        };
        let changes = self.assignments.changes_to(next).into_iter();
        SavedChanges {
            base: (self.assignments.revision, self.checksum),
            revision: next.revision,
            changes: changes.map(|change| patch(&change).unwrap_or(change)).collect(),
        }
    }
}

fn encode(value: &impl Serialize) -> io::Result<Vec<u8>> {
    rmp_serde::to_vec_named(value).map_err(io::Error::other)
}

/// Running containers have their secrets; the managers send those of starting tasks again.
fn without_secrets(assignments: &Assignments) -> Cow<'_, Assignments> {
    let is_secret = |item: &Item| matches!(item, Item::Secret(_));
    let mut kept = Cow::Borrowed(assignments);
    if assignments.items.others().values().any(is_secret) {
        kept.to_mut().items.remove_secrets();
    }
    kept
}

#[cfg(test)]
mod tests {
    use weft_model::{
        ServiceId, TaskId,
        assignments::{Key, ServiceItem},
        spec::EndpointMode,
    };

    use super::*;

    fn services(revision: u64, numbers: std::ops::Range<u16>) -> Assignments {
        let service = |number: u16| {
            let mut id = [0; 32];
            id[..2].copy_from_slice(&number.to_be_bytes());
            let (name, endpoint_mode) = (format!("s{number}"), EndpointMode::Vip);
            let item = ServiceItem {
                name,
                stack: None,
                endpoint_mode,
                networks: [].into(),
                ports: Vec::new(),
                prefer_near: None,
                one_off: None,
                primary_alias: None,
            };
            (Key::Service(ServiceId::from_bytes(id)), Item::Service(item.into()))
        };
        Assignments { revision, items: numbers.map(service).collect() }
    }

    #[test]
    fn small_changes_to_large_assignments_are_saved_alone() {
        let directory = tempfile::tempdir().unwrap();
        let [all, changes] = [FILE, CHANGES_FILE].map(|name| directory.path().join(name));
        let cache = Cache::new(directory.path(), Cipher::default());
        let save = |assignments: Assignments| {
            cache.save(&assignments).unwrap();
            assert_eq!(cache.load(), Some(assignments));
            fs::read(&all).unwrap()
        };
        let base = save(services(1, 0..1000));
        assert_eq!(save(services(2, 1..1001)), base);
        assert_eq!(save(services(3, 0..1002)), base);
        let earlier = fs::read(&changes).unwrap();
        assert_ne!(save(services(4, 1000..2000)), base);
        // A crash has left the changes to the earlier base.
        fs::write(&changes, &earlier).unwrap();
        assert_eq!(cache.load(), Some(services(4, 1000..2000)));
        // Without its changes, the base may be older than what was acknowledged.
        fs::write(&changes, &earlier[..earlier.len() - 1]).unwrap();
        assert_eq!(cache.load(), None);
        fs::remove_file(&all).unwrap();
        let base = save(services(5, 0..1000));
        let rewrites = (6..20).filter(|revision| save(services(*revision, 0..1200)) != base);
        assert!((5..14).contains(&rewrites.count()), "the same changes are not written forever");
    }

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
