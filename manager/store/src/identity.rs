//! The identity of a store: created once, with a counter of its starts.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::{self, CodecError, Kind};
use crate::fence::{Boot, Fence, Incarnation};
use crate::files::Files;

const IDENTITY_FILE: &str = "identity";
const IDENTITY: Kind = Kind { what: "the store's identity", magic: *b"WEFTIDNT", format: 1 };
const PEERS_FILE: &str = "peers";
const PEERS: Kind = Kind { what: "the peers file", magic: *b"WEFTPEER", format: 1 };

/// The directory belongs to another store, or is damaged.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("{path}: {source}")]
    Io { path: String, source: std::io::Error },
    #[error("{path}: {reason}")]
    Damaged { path: String, reason: String },
    #[error("{path}: {reason}")]
    LaterRelease { path: String, reason: String },
    #[error("{path} belongs to {what} {found}, not to {what} {asked}")]
    Foreign { path: String, what: &'static str, found: String, asked: String },
    #[error("{path} is missing: there is no store, or its files were modified")]
    Missing { path: String },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Identity {
    cluster_id: String,
    number: u64,
    incarnation: Incarnation,
    generation: u64,
}

impl Identity {
    fn check_number(&self, path: String, number: u64) -> Result<(), IdentityError> {
        if self.number == number {
            return Ok(());
        }
        let (found, asked) = (self.number.to_string(), number.to_string());
        Err(IdentityError::Foreign { path, what: "manager", found, asked })
    }
}

/// Random numbers for a new or restarted store, drawn by the caller.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RandomIds {
    pub(crate) incarnation: u64,
    pub(crate) nonce: u64,
}

/// Returns the group ID for a recovery. It succeeds `group`, and differs between recoveries of the
/// same cluster by the time `now`.
pub fn next_group(group: &str, now: u64) -> String {
    let (cluster, epoch) = parts(group);
    format!("{cluster}+{}", now.max(epoch + 1))
}

/// Returns whether `new` is a later group of the same cluster than `old`.
pub(crate) fn succeeds(new: &str, old: &str) -> bool {
    let ((new_cluster, new), (old_cluster, old)) = (parts(new), parts(old));
    new_cluster == old_cluster && new > old
}

fn parts(group: &str) -> (&str, u64) {
    let recovered = group.split_once('+').and_then(|(id, epoch)| Some((id, epoch.parse().ok()?)));
    recovered.unwrap_or((group, 0))
}

/// Loads or creates the identity and counts this start. The counter is durable before anything is
/// sent, so that no two starts use the same number. From the second start on this works without
/// free disk space.
///
/// # Errors
/// [`IdentityError`]; the store must not be used then.
pub(crate) fn start(
    files: &Files,
    cluster_id: &str,
    number: u64,
    draws: RandomIds,
) -> Result<(String, Boot), IdentityError> {
    let path = files.place(IDENTITY_FILE);
    let mut identity = load(files)?.unwrap_or_else(|| Identity {
        cluster_id: cluster_id.to_owned(),
        number,
        incarnation: Incarnation(draws.incarnation),
        generation: 0,
    });
    if identity.cluster_id != cluster_id && !succeeds(&identity.cluster_id, cluster_id) {
        let (found, asked) = (identity.cluster_id, cluster_id.to_owned());
        return Err(IdentityError::Foreign { path, what: "cluster", found, asked });
    }
    identity.check_number(path, number)?;
    identity.generation += 1;
    let sealed = sealed(files, IDENTITY_FILE, IDENTITY, &identity)?;
    files
        .write_over_twin(IDENTITY_FILE, &sealed)
        .map_err(|source| io_error(files, IDENTITY_FILE, source))?;
    if let Err(error) = files.keep_twin(IDENTITY_FILE) {
        tracing::warn!(%error, "failed to reserve disk space for the next start");
    }
    let Identity { cluster_id, incarnation, generation, .. } = identity;
    Ok((cluster_id, Boot { incarnation, generation, nonce: draws.nonce }))
}

/// Moves the store to another group and forgets the old group's peers. The incarnation stays,
/// because the log refers to it.
///
/// # Errors
/// [`IdentityError::Missing`] if there is no store; [`IdentityError::Foreign`] if it belongs to
/// another manager.
pub(crate) fn move_to(files: &Files, cluster_id: &str, number: u64) -> Result<(), IdentityError> {
    let old = read(files, number)?;
    write_peers(files, &Fence::default())?;
    let identity = Identity { cluster_id: cluster_id.to_owned(), ..old };
    write_both(files, &identity)
}

/// Reads the identity, and restores a damaged one from its twin.
fn load(files: &Files) -> Result<Option<Identity>, IdentityError> {
    let error = match read_sealed(files, IDENTITY_FILE, IDENTITY) {
        Err(error @ IdentityError::Damaged { .. }) => error,
        read => return read,
    };
    let twin = files.read_twin(IDENTITY_FILE).ok().flatten();
    let twin = twin.and_then(|bytes| unsealed::<Identity>(IDENTITY, &bytes).ok());
    let Some(mut identity) = twin else { return Err(error) };
    // The twin may be one start behind, whose number must not be used again.
    identity.generation += 1;
    write_both(files, &identity)?;
    tracing::error!(%error, "file was damaged; restored it from its copy");
    Ok(Some(identity))
}

fn write_both(files: &Files, identity: &Identity) -> Result<(), IdentityError> {
    let sealed = sealed(files, IDENTITY_FILE, IDENTITY, identity)?;
    files
        .write_with_twin(IDENTITY_FILE, &sealed)
        .map_err(|source| io_error(files, IDENTITY_FILE, source))
}

/// Returns the group and incarnation of manager `number`'s store.
pub(crate) fn belongs_to(
    files: &Files,
    number: u64,
) -> Result<(String, Incarnation), IdentityError> {
    let identity = read(files, number)?;
    Ok((identity.cluster_id, identity.incarnation))
}

fn read(files: &Files, number: u64) -> Result<Identity, IdentityError> {
    let path = files.place(IDENTITY_FILE);
    let Some(identity) = load(files)? else {
        return Err(IdentityError::Missing { path });
    };
    identity.check_number(path, number)?;
    Ok(identity)
}

pub(crate) fn exists(files: &Files) -> Result<bool, IdentityError> {
    let read = files.read(IDENTITY_FILE);
    Ok(read.map_err(|source| io_error(files, IDENTITY_FILE, source))?.is_some())
}

/// Loads what is remembered of the peers. A damaged file is ignored with a warning: it only
/// protects against other stores, and a new manager starts without one, too.
pub(crate) fn read_peers(files: &Files) -> Result<Fence, IdentityError> {
    match read_sealed(files, PEERS_FILE, PEERS) {
        Ok(fence) => Ok(fence.unwrap_or_default()),
        Err(
            IdentityError::Damaged { path, reason } | IdentityError::LaterRelease { path, reason },
        ) => {
            tracing::warn!(path, reason, "ignoring the damaged peers file");
            Ok(Fence::default())
        }
        Err(error) => Err(error),
    }
}

pub(crate) fn write_peers(files: &Files, fence: &Fence) -> Result<(), IdentityError> {
    let sealed = sealed(files, PEERS_FILE, PEERS, fence)?;
    files.write(PEERS_FILE, &sealed).map_err(|source| io_error(files, PEERS_FILE, source))
}

fn read_sealed<T: serde::de::DeserializeOwned>(
    files: &Files,
    name: &str,
    kind: Kind,
) -> Result<Option<T>, IdentityError> {
    let Some(bytes) = files.read(name).map_err(|source| io_error(files, name, source))? else {
        return Ok(None);
    };
    unsealed(kind, &bytes).map(Some).map_err(|error| damaged(files, name, &error))
}

fn unsealed<T: serde::de::DeserializeOwned>(kind: Kind, bytes: &[u8]) -> Result<T, CodecError> {
    codec::unseal(kind, bytes).and_then(|body| codec::decode(kind.what, body))
}

fn sealed<T: Serialize>(
    files: &Files,
    name: &str,
    kind: Kind,
    value: &T,
) -> Result<Bytes, IdentityError> {
    let body = codec::encode(kind.what, value).map_err(|error| damaged(files, name, &error))?;
    Ok(Bytes::from(codec::seal(kind, &body)))
}

fn io_error(files: &Files, name: &str, source: std::io::Error) -> IdentityError {
    IdentityError::Io { path: files.place(name), source }
}

fn damaged(files: &Files, name: &str, error: &CodecError) -> IdentityError {
    let (path, reason) = (files.place(name), error.to_string());
    if matches!(error, CodecError::WrongFormat { .. }) {
        return IdentityError::LaterRelease { path, reason };
    }
    IdentityError::Damaged { path, reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRAWS: RandomIds = RandomIds { incarnation: 7, nonce: 1 };

    fn files() -> (tempfile::TempDir, Files) {
        let dir = tempfile::tempdir().expect("a directory");
        let files = Files::Disk(dir.path().into()).open().expect("opens");
        (dir, files)
    }

    #[test]
    fn every_start_is_counted_and_the_incarnation_stays() {
        let (_dir, files) = files();
        let (_, first) = start(&files, "c", 1, DRAWS).expect("starts");
        let (_, second) =
            start(&files, "c", 1, RandomIds { incarnation: 8, nonce: 2 }).expect("starts again");
        assert_eq!((first.incarnation, first.generation), (Incarnation(7), 1));
        assert_eq!((second.incarnation, second.generation), (Incarnation(7), 2));
    }

    #[test]
    fn a_recovered_group_succeeds_the_others_of_its_cluster() {
        let (_dir, files) = files();
        start(&files, "c", 1, DRAWS).expect("starts");
        let recovered = next_group("c", 5);
        assert!(succeeds(&recovered, "c") && !succeeds("c", &recovered) && !succeeds("d+9", "c"));
        assert!(succeeds(&next_group(&recovered, 3), &recovered), "a clock that went back");
        move_to(&files, &recovered, 1).expect("moves");
        assert_eq!(start(&files, "c", 1, DRAWS).expect("starts").0, recovered);
    }

    #[test]
    fn another_cluster_or_number_is_refused() {
        let (_dir, files) = files();
        start(&files, "c", 1, DRAWS).expect("starts");
        assert!(matches!(start(&files, "d", 1, DRAWS), Err(IdentityError::Foreign { .. })));
        assert!(matches!(start(&files, "c", 2, DRAWS), Err(IdentityError::Foreign { .. })));
    }

    #[test]
    fn a_damaged_identity_is_restored_from_its_twin() {
        let (dir, files) = files();
        start(&files, "c", 1, DRAWS).expect("starts");
        move_to(&files, "c+5", 1).expect("moves");
        for _ in 0..2 {
            std::fs::write(dir.path().join(IDENTITY_FILE), "damaged").expect("writes");
            let (group, restored) = start(&files, "c", 1, DRAWS).expect("starts");
            let (_, last) = start(&files, "c", 1, DRAWS).expect("starts");
            assert_eq!((group.as_str(), restored.incarnation), ("c+5", Incarnation(7)));
            std::fs::write(dir.path().join(IDENTITY_FILE), "damaged").expect("writes");
            assert!(start(&files, "c", 1, DRAWS).expect("starts").1.generation > last.generation);
        }
    }

    #[test]
    fn a_flipped_bit_in_the_identity_is_detected() {
        let (dir, files) = files();
        start(&files, "c", 1, DRAWS).expect("starts");
        files.remove("identity.twin").expect("removes");
        let path = dir.path().join(IDENTITY_FILE);
        let good = std::fs::read(&path).expect("reads");
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 0x10;
            std::fs::write(&path, bad).expect("writes");
            let got = start(&files, "c", 1, DRAWS);
            assert!(matches!(got, Err(IdentityError::Damaged { .. })), "byte {at}: {got:?}");
        }
    }
}
