//! Storage of this node's private keys, with a file for each generation. They never leave the node
//! and are never logged.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use rand::{TryRng as _, rngs::SysRng};
use weft_identity::Cipher;
use weft_overlay::wireguard::Key;
use weft_proto::file;

/// Directory below the state directory.
const DIRECTORY: &str = "wireguard";
/// File with the ID of the machine that has last used the keys.
const MACHINE: &str = "machine";
/// Extension of a file that is being written; the name before it is the generation.
const UNFINISHED: &str = "new";
/// Magic bytes of a file, which change with the format.
const MAGIC: &[u8; 8] = b"weftkey1";

#[derive(Debug, thiserror::Error)]
#[error("failed to store WireGuard keys in {path}")]
pub struct KeyError {
    pub path: PathBuf,
    #[source]
    pub source: io::Error,
}

#[derive(Clone, Debug)]
pub(crate) struct Files {
    directory: PathBuf,
    cipher: Cipher,
}

impl Files {
    pub(crate) fn new(state_dir: &Path, cipher: Cipher) -> Self {
        Self { directory: state_dir.join(DIRECTORY), cipher }
    }

    /// Loads all keys by generation. A damaged key is replaced by a new one, which the managers
    /// treat as a first key.
    pub(crate) fn load(&self) -> Result<BTreeMap<u64, Key>, KeyError> {
        let entries = match fs::read_dir(&self.directory) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
            Err(source) => return Err(self.error(source)),
        };
        let mut keys = BTreeMap::new();
        for entry in entries {
            let path = entry.map_err(|source| self.error(source))?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if let Ok(generation) = name.parse() {
                keys.insert(generation, self.load_one(generation)?);
            } else if path.extension().is_some_and(|ending| ending == UNFINISHED) {
                // The key was never published.
                fs::remove_file(&path).map_err(|source| KeyError { path, source })?;
            }
        }
        Ok(keys)
    }

    pub(crate) fn machine(&self) -> Option<String> {
        fs::read_to_string(self.directory.join(MACHINE)).ok()
    }

    pub(crate) fn set_machine(&self, machine: &str) -> io::Result<()> {
        if !self.directory.exists() || self.machine().as_deref() == Some(machine) {
            return Ok(());
        }
        file::replace(&self.directory.join(MACHINE), machine.as_bytes())
    }

    fn load_one(&self, generation: u64) -> Result<Key, KeyError> {
        let path = self.path(generation);
        let bytes = fs::read(&path).map_err(|source| KeyError { path: path.clone(), source })?;
        if let Some(key) = self.read(generation, &bytes) {
            return Ok(key);
        }
        tracing::error!(
            path = %path.display(),
            generation,
            "replacing an unreadable WireGuard key; the links are set up again"
        );
        self.make(generation)
    }

    /// Creates a key, replacing any of that generation, and saves it.
    pub(crate) fn make(&self, generation: u64) -> Result<Key, KeyError> {
        let path = self.path(generation);
        let made = generate().and_then(|key| self.write(generation, key));
        made.map_err(|source| KeyError { path, source })
    }

    fn write(&self, generation: u64, key: Key) -> io::Result<Key> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let sum = crc32fast::hash(&key.0).to_be_bytes();
        let bytes = [&MAGIC[..], &sum, &key.0].concat();
        file::replace(&self.path(generation), &self.cipher.seal(&cipher_name(generation), &bytes))?;
        Ok(key)
    }

    fn read(&self, generation: u64, stored: &[u8]) -> Option<Key> {
        parse(&self.cipher.open(&cipher_name(generation), stored).ok()?)
    }

    /// Writes these keys again with the current encryption.
    pub(crate) fn encrypt(&self, keys: &BTreeMap<u64, Key>) -> io::Result<()> {
        keys.iter().try_for_each(|(generation, key)| self.write(*generation, *key).map(drop))
    }

    /// Deletes a key. Succeeds if there is none.
    pub(crate) fn forget(&self, generation: u64) -> Result<(), KeyError> {
        let path = self.path(generation);
        match fs::remove_file(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(KeyError { path, source })
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Deletes all keys.
    pub(crate) fn erase(&self) -> Result<(), KeyError> {
        match fs::remove_dir_all(&self.directory) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => Err(self.error(source)),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn path(&self, generation: u64) -> PathBuf {
        self.directory.join(generation.to_string())
    }

    fn error(&self, source: io::Error) -> KeyError {
        KeyError { path: self.directory.clone(), source }
    }
}

/// Returns the name of a key for [`Cipher::seal`].
fn cipher_name(generation: u64) -> String {
    format!("WireGuard key {generation}")
}

pub(crate) fn parse(bytes: &[u8]) -> Option<Key> {
    let (sum, key) = bytes.strip_prefix(MAGIC)?.split_first_chunk::<4>()?;
    let key = <[u8; 32]>::try_from(key).ok()?;
    (crc32fast::hash(&key) == u32::from_be_bytes(*sum)).then_some(Key(key))
}

/// Generates a private key in the format that the kernel returns (RFC 7748, section 5, fixes five
/// of the random bits).
fn generate() -> io::Result<Key> {
    let mut key = [0; 32];
    SysRng.try_fill_bytes(&mut key).map_err(io::Error::other)?;
    key[0] &= 0b1111_1000;
    key[31] &= 0b0111_1111;
    key[31] |= 0b0100_0000;
    Ok(Key(key))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn keys_are_loaded_and_only_root_can_read_them() {
        let state = tempfile::tempdir().unwrap();
        let files = Files::new(state.path(), Cipher::default());
        assert!(files.load().unwrap().is_empty());
        let (one, two) = (files.make(1).unwrap(), files.make(2).unwrap());
        assert_ne!(one, two);
        assert_eq!(files.load().unwrap(), BTreeMap::from([(1, one), (2, two)]));
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&files.directory), 0o700);
        assert_eq!(mode(&files.path(1)), 0o600);
        files.forget(1).unwrap();
        files.forget(1).unwrap();
        assert_eq!(files.load().unwrap(), BTreeMap::from([(2, two)]));
        files.erase().unwrap();
        assert!(files.load().unwrap().is_empty());
    }

    #[test]
    fn damaged_keys_are_replaced_and_unfinished_ones_deleted() {
        let state = tempfile::tempdir().unwrap();
        let files = Files::new(state.path(), Cipher::default());
        let kept = files.make(6).unwrap();
        files.make(7).unwrap();
        let whole = fs::read(files.path(7)).unwrap();
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            assert_eq!(parse(&damaged), None, "byte {at}");
            assert_eq!(parse(&whole[..at]), None, "cut at {at}");
        }
        fs::write(files.path(7), &whole[1..]).unwrap();
        fs::write(files.path(8).with_extension(UNFINISHED), &whole).unwrap();
        let loaded = files.load().unwrap();
        assert_eq!(loaded.keys().copied().collect::<Vec<_>>(), [6, 7]);
        assert_eq!(loaded[&6], kept);
        assert_ne!(Some(loaded[&7]), parse(&whole));
        assert_eq!(files.load().unwrap(), loaded);
        assert_eq!(fs::read_dir(&files.directory).unwrap().count(), 2);
    }
}
