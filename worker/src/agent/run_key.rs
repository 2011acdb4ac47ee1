//! Encryption of the files that a manager with autolock keeps for the worker's next start: the last
//! assignments, and the private keys of encrypted networks.
//!
//! A locked manager must be able to read them, so that its containers and DNS keep working, but a
//! stolen disk must not reveal them. The key is therefore in the run directory, which is in memory:
//! it survives a restart of the daemon, but not a reboot.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use weft_identity::{
    Cipher,
    seal::{draw, key_of_text, key_text},
};
use weft_proto::file;

const FILE: &str = "state.key";

/// The key, if any, and the files' cipher. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct RunKey {
    /// `None`: without a run directory, nothing is encrypted.
    path: Option<Arc<PathBuf>>,
    cipher: Cipher,
}

impl RunKey {
    /// Loads the key of a run directory. If it is `needed` and missing, creates one.
    pub fn open(run_dir: &Path, needed: bool) -> io::Result<Self> {
        let path = run_dir.join(FILE);
        let found = fs::read_to_string(&path).ok().and_then(|text| key_of_text(&text));
        let key = Self { path: Some(path.into()), cipher: Cipher::default() };
        match found {
            Some(found) => key.cipher.set(vec![Some(found), None]),
            None if needed => key.set(true)?,
            None => {}
        }
        Ok(key)
    }

    pub fn run_dir(&self) -> Option<&Path> {
        self.path.as_ref()?.parent()
    }

    pub fn cipher(&self) -> Cipher {
        self.cipher.clone()
    }

    pub fn encrypts(&self) -> bool {
        self.cipher.encrypts()
    }

    /// Enables or disables encryption of files written from now on. Existing files stay readable
    /// until [`Self::settle`].
    pub fn set(&self, encrypt: bool) -> io::Result<()> {
        let Some(path) = &self.path else { return Ok(()) };
        let former = self.cipher.keys();
        let mut next = vec![None];
        if encrypt {
            let key = draw();
            file::replace(path, key_text(&key).as_bytes())?;
            next = vec![Some(key), None];
        }
        next.extend(former);
        self.cipher.set(next);
        Ok(())
    }

    /// Deletes the key if nothing is encrypted with it any more.
    pub fn settle(&self) {
        if let Some(path) = self.path.as_ref().filter(|_| !self.encrypts()) {
            // A remaining key decrypts nothing.
            let _ = fs::remove_file(&**path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_lost_with_the_run_directory() {
        let run = tempfile::tempdir().unwrap();
        let clear = RunKey::open(run.path(), false).unwrap();
        assert!(!clear.encrypts());
        clear.set(true).unwrap();
        let sealed = clear.cipher().seal("a", b"text").into_owned();
        let again = RunKey::open(run.path(), false).unwrap();
        assert_eq!(again.cipher().open("a", &sealed).unwrap(), &b"text"[..]);
        fs::remove_file(run.path().join(FILE)).unwrap();
        let next = RunKey::open(run.path(), true).unwrap();
        assert!(next.encrypts() && next.cipher().open("a", &sealed).is_err());
        next.set(false).unwrap();
        next.settle();
        assert!(!next.encrypts() && !run.path().join(FILE).exists());
    }
}
