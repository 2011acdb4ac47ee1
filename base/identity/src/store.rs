//! The identity on disk: a single file in the node's state directory, replaced atomically.
//!
//! Certificate, key and roots only make sense together, so they are in one file, and one rename
//! replaces all three: a crash at any point of [`save`] leaves either the old identity or the new
//! one. The whole file is PEM, so that `openssl x509 -in identity.pem` can read it. On a manager,
//! the key is encrypted, on a line of its own.

use std::borrow::Cow;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use thiserror::Error;
use weft_os::file;

use super::identity::{Identity, IdentityError};
use super::seal::{Cipher, NotOpened};

pub const FILE: &str = "identity.pem";
const NEXT: &str = "identity.pem.next";
/// Line between the own key and chain, and the trusted roots.
const ROOTS_MARK: &str = "# trusted roots\n";
/// Start of the line with an encrypted key.
const SEALED_MARK: &str = "# encrypted key: ";
/// Place of an encrypted key for [`Cipher::seal`].
const KEY_PLACE: &str = "identity";
/// Only root may read the key.
const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;
/// Permission bits of group and others, which must not be set on the file.
const FOREIGN_BITS: u32 = 0o077;
/// Maximum size of the file: more than any valid identity needs.
const MAX_BYTES: u64 = 256 * 1024;

/// Error while loading or saving the identity.
#[derive(Debug, Error)]
pub enum StoreError {
    /// A file operation failed.
    #[error("cannot {action} {}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    /// Group or others can access the key.
    #[error("{}: key file mode {mode:04o} is too open, expected {FILE_MODE:04o}", path.display())]
    Exposed { path: PathBuf, mode: u32 },
    /// The file was not written by [`save`].
    #[error("{} is damaged: {reason}", path.display())]
    Damaged { path: PathBuf, reason: &'static str },
    /// The key in the file cannot be decrypted.
    #[error("cannot read the key in {}: {source}", path.display())]
    Sealed { path: PathBuf, source: NotOpened },
    /// The contents of the file do not form an identity.
    #[error("{} contains no valid identity", path.display())]
    Identity { path: PathBuf, source: IdentityError },
}

/// Replaces the identity in `directory` (created with mode 0700 if missing). On return, it is
/// synced to disk.
pub fn save(directory: &Path, identity: &Identity, cipher: &Cipher) -> Result<(), StoreError> {
    make_directory(directory).map_err(failed("create", directory))?;
    let (path, text) = (directory.join(FILE), encode(identity, cipher));
    file::replace_through(&directory.join(NEXT), &path, |file| file.write_all(text.as_bytes()))
        .and_then(|_| file::sync_parent(&path))
        .map_err(failed("write", &path))
}

/// Loads the identity; `None` if there is none.
pub fn load(directory: &Path, cipher: &Cipher) -> Result<Option<Identity>, StoreError> {
    let path = directory.join(FILE);
    let Some(text) = read(&path)? else { return Ok(None) };
    let damaged = |reason| StoreError::Damaged { path: path.clone(), reason };
    let (own, roots) =
        text.split_once(ROOTS_MARK).ok_or_else(|| damaged("it has no trusted roots"))?;
    let key = match own.lines().find_map(|line| line.strip_prefix(SEALED_MARK)) {
        Some(sealed) => {
            let sealed = STANDARD.decode(sealed).map_err(|_| damaged("its key is not base 64"))?;
            let key = cipher.open(KEY_PLACE, &sealed);
            let key = key.map_err(|source| StoreError::Sealed { path: path.clone(), source })?;
            String::from_utf8_lossy(&key).into_owned()
        }
        None => own.to_owned(),
    };
    Identity::from_pem(own, &key, roots)
        .map(Some)
        .map_err(|source| StoreError::Identity { path: path.clone(), source })
}

/// Deletes the identity, for a node that leaves the cluster. Does nothing if there is none.
pub fn erase(directory: &Path) -> Result<(), StoreError> {
    for path in [directory.join(NEXT), directory.join(FILE)] {
        remove(&path).map_err(failed("remove", &path))?;
    }
    match File::open(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        opened => opened.and_then(|opened| opened.sync_all()),
    }
    .map_err(failed("sync", directory))
}

fn read(path: &Path) -> Result<Option<String>, StoreError> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed("read", path)(error)),
    };
    let metadata = file.metadata().map_err(failed("read", path))?;
    if metadata.mode() & FOREIGN_BITS != 0 {
        let mode = metadata.mode() & 0o7777;
        return Err(StoreError::Exposed { path: path.to_owned(), mode });
    }
    if metadata.len() > MAX_BYTES {
        let reason = "it is too large for an identity";
        return Err(StoreError::Damaged { path: path.to_owned(), reason });
    }
    let mut bytes = Vec::new();
    file.take(MAX_BYTES).read_to_end(&mut bytes).map_err(failed("read", path))?;
    let damaged = |_| StoreError::Damaged { path: path.to_owned(), reason: "it is not text" };
    String::from_utf8(bytes).map(Some).map_err(damaged)
}

fn encode(identity: &Identity, cipher: &Cipher) -> String {
    let key = identity.key_pem();
    let key = match cipher.seal(KEY_PLACE, key.as_bytes()) {
        Cow::Owned(sealed) => format!("{SEALED_MARK}{}\n", STANDARD.encode(sealed)),
        Cow::Borrowed(_) => key,
    };
    [key, identity.chain_pem(), ROOTS_MARK.to_owned(), identity.roots_pem()].concat()
}

/// Creates a directory; keeps the mode of an existing one.
fn make_directory(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(directory)
}

/// Removes a file, if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    let path = path.to_owned();
    move |source| StoreError::Io { action, path, source }
}

#[cfg(test)]
mod tests;
