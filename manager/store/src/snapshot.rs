//! Snapshots of the whole state, as sealed files.
//!
//! A new snapshot is complete on disk before the previous one is removed. A damaged snapshot is
//! never installed, sent or silently skipped: it prevents the store from opening, because the log
//! before it may be gone.

use std::borrow::Cow;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weft_identity::Cipher;

use crate::codec::{self, CodecError, Kind};
use crate::files::Files;
use crate::log::invalid;
use crate::types::{Blob, Snapshot, SnapshotMeta};

const SNAPSHOT: Kind = Kind { what: "a snapshot", magic: *b"WEFTSNAP", format: 1 };
const PREFIX: &str = "snapshot-";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Image {
    meta: SnapshotMeta,
    state: Blob,
}

/// Encodes a snapshot from an encoded state and its log position.
pub(crate) fn pack(meta: &SnapshotMeta, state: Vec<u8>) -> Result<Bytes, CodecError> {
    let image = Image { meta: meta.clone(), state: Blob(Bytes::from(state)) };
    let body = codec::encode(SNAPSHOT.what, &image)?;
    // The state of a large cluster has tens of megabytes.
    drop(image);
    Ok(Bytes::from(sealed(&body)))
}

pub(super) fn sealed(body: &[u8]) -> Vec<u8> {
    codec::seal(SNAPSHOT, body)
}

/// Checks and decodes a snapshot.
pub(crate) fn unpack(sealed: &[u8]) -> Result<(SnapshotMeta, Bytes), CodecError> {
    let body = codec::unseal(SNAPSHOT, sealed)?;
    let image: Image = codec::decode(SNAPSHOT.what, body)?;
    Ok((image.meta, image.state.0))
}

#[derive(Clone, Debug)]
pub(crate) struct Snapshots {
    files: Files,
    cipher: Cipher,
    /// Whether the store is closed. Held while a file is written.
    closed: Arc<Mutex<bool>>,
}

impl Snapshots {
    pub(crate) fn new(files: Files, cipher: Cipher) -> Self {
        Snapshots { files, cipher, closed: Arc::default() }
    }

    /// Returns the newest snapshot, after checking it.
    pub(crate) fn newest(&self) -> io::Result<Option<Snapshot>> {
        let Some(name) = self.names()?.pop() else { return Ok(None) };
        let Some(bytes) = self.read(&name)? else { return Ok(None) };
        match unpack(&bytes) {
            Ok((meta, _)) => Ok(Some(Snapshot { meta, snapshot: bytes })),
            Err(error) => Err(invalid(format!("{}: {error}", self.files.place(&name)))),
        }
    }

    /// Saves `sealed` as the newest snapshot and removes the others.
    pub(crate) fn keep(&self, meta: &SnapshotMeta, sealed: &Bytes) -> io::Result<()> {
        let closed = self.closed.lock();
        if *closed {
            return Err(io::Error::other("the store is closed"));
        }
        let name = name_of(meta);
        // At startup the library installs the existing snapshot again.
        if self.read(&name)?.as_ref() != Some(sealed) {
            unpack(sealed).map_err(invalid)?;
            self.write(&name, sealed)?;
        }
        for older in self.names()?.iter().filter(|other| **other < name) {
            self.files.remove(older)?;
        }
        Ok(())
    }

    /// Refuses further snapshots, because the library does not wait for one that is being built.
    /// Returns false while a file is being written.
    pub(crate) fn try_close(&self) -> bool {
        let Some(mut closed) = self.closed.try_lock() else { return false };
        *closed = true;
        true
    }

    /// Encrypts all snapshots with the current key.
    pub(crate) fn encrypt(&self) -> io::Result<()> {
        let _writing = self.closed.lock();
        for name in self.names()? {
            if let Some(bytes) = self.read(&name)? {
                self.write(&name, &bytes)?;
            }
        }
        Ok(())
    }

    fn read(&self, name: &str) -> io::Result<Option<Bytes>> {
        let Some(stored) = self.files.read(name)? else { return Ok(None) };
        match self.cipher.open(name, &stored) {
            Ok(Cow::Borrowed(_)) => Ok(Some(stored)),
            Ok(Cow::Owned(bytes)) => Ok(Some(Bytes::from(bytes))),
            Err(error) => Err(invalid(format!("{}: {error}", self.files.place(name)))),
        }
    }

    fn write(&self, name: &str, bytes: &Bytes) -> io::Result<()> {
        match self.cipher.seal(name, bytes) {
            Cow::Borrowed(_) => self.files.write(name, bytes),
            Cow::Owned(sealed) => self.files.write(name, &Bytes::from(sealed)),
        }
    }

    /// Returns the snapshot files, oldest first.
    fn names(&self) -> io::Result<Vec<String>> {
        let mut names = self.files.list()?;
        names.retain(|name| name.starts_with(PREFIX));
        names.sort();
        Ok(names)
    }
}

/// Returns the file name, which sorts by index.
fn name_of(meta: &SnapshotMeta) -> String {
    let (index, term) = meta.last_log_id.map_or((0, 0), |id| (id.index, id.leader_id.term));
    format!("{PREFIX}{index:020}-{term:020}")
}

#[cfg(test)]
mod tests {
    use weft_identity::seal;

    use super::*;
    use crate::types::log_id;

    fn meta(index: u64) -> SnapshotMeta {
        SnapshotMeta { last_log_id: Some(log_id(2, index)), ..SnapshotMeta::default() }
    }

    #[test]
    fn a_new_snapshot_replaces_the_old_one() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = Files::Disk(dir.path().into()).open().expect("opens");
        let snapshots = Snapshots::new(files.clone(), Cipher::default());
        assert!(snapshots.newest().expect("reads").is_none());
        for index in [9, 10, 100] {
            let sealed = pack(&meta(index), vec![index as u8; 100]).expect("packs");
            snapshots.keep(&meta(index), &sealed).expect("keeps");
            let newest = snapshots.newest().expect("reads").expect("is there");
            assert_eq!((newest.meta, newest.snapshot), (meta(index), sealed));
            assert_eq!(files.list().expect("lists").len(), 1);
        }
        assert!(snapshots.try_close());
        let late = pack(&meta(101), Vec::new()).expect("packs");
        snapshots.keep(&meta(101), &late).expect_err("closed");
        assert_eq!(snapshots.newest().expect("reads").expect("is there").meta, meta(100));
    }

    #[test]
    fn an_encrypted_snapshot_is_read_under_its_name_only() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = Files::Disk(dir.path().into()).open().expect("opens");
        let cipher = Cipher::default();
        let snapshots = Snapshots::new(files, cipher.clone());
        let sealed = pack(&meta(9), b"a secret".to_vec()).expect("packs");
        snapshots.keep(&meta(9), &sealed).expect("keeps");
        let key = seal::draw();
        cipher.set(vec![Some(key), None]);
        snapshots.encrypt().expect("encrypts");
        cipher.set(vec![Some(key)]);
        let stored = std::fs::read(dir.path().join(name_of(&meta(9)))).expect("reads");
        assert!(!stored.windows(8).any(|part| part == b"a secret"));
        let newest = snapshots.newest().expect("reads").expect("is there");
        assert_eq!(newest.snapshot, sealed);
        std::fs::write(dir.path().join(name_of(&meta(10))), stored).expect("writes");
        let error = snapshots.newest().expect_err("of another place");
        assert!(error.to_string().contains("another key"), "{error}");
    }

    #[test]
    fn a_damaged_snapshot_is_an_error() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = Files::Disk(dir.path().into()).open().expect("opens");
        let snapshots = Snapshots::new(files, Cipher::default());
        let sealed = pack(&meta(9), vec![7; 64]).expect("packs");
        snapshots.keep(&meta(9), &sealed).expect("keeps");
        let path = dir.path().join(name_of(&meta(9)));
        for at in 0..sealed.len() {
            let mut bad = sealed.to_vec();
            bad[at] ^= 1;
            assert!(snapshots.keep(&meta(10), &Bytes::from(bad.clone())).is_err(), "byte {at}");
            std::fs::write(&path, bad).expect("writes");
            let error = snapshots.newest().expect_err("damaged");
            assert!(error.to_string().contains("snapshot-"), "names the file: {error}");
        }
    }
}
