//! Decoders of the managers' messages and files, for the fuzzer and for replaying its findings.
//!
//! Each returns the decoded input, encoded again. Files are passed without their seals, because
//! random bytes would not have a valid one.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::assembly::Assembly;
use crate::codec::{self, CodecError};
use crate::fence::{self, Fence};
use crate::message::{Request, Response, SnapshotPiece};
use crate::types::{Blob, Payload, Vote};
use crate::{identity, log, snapshot};

pub type Read = Result<Vec<u8>, String>;

fn again<T: DeserializeOwned + Serialize>(bytes: &[u8]) -> Read {
    let read: T = codec::decode("an input", bytes).map_err(text)?;
    codec::encode("an input", &read).map_err(text)
}

fn text(error: CodecError) -> String {
    error.to_string()
}

/// Decodes a message from another manager.
pub fn request(bytes: &[u8]) -> Read {
    if let Ok(request) = codec::decode::<Request>("a message", bytes) {
        // Whatever the sender claims, only a limited number of managers is remembered.
        let mut memory = Fence::default();
        let _ = memory.admit(request.from, request.shown, Some(request.expected));
        for (number, told) in &request.remembered {
            memory.hear(*number, *told, Some(told.boot.incarnation));
        }
        assert!(memory.all().len() <= fence::MAX_REMEMBERED, "{} managers", memory.all().len());
    }
    again::<Request>(bytes)
}

/// Decodes the answer of another manager.
pub fn response(bytes: &[u8]) -> Read {
    again::<Response>(bytes)
}

pub fn entry(bytes: &[u8]) -> Read {
    again::<Payload>(bytes)
}

pub fn command(bytes: &[u8]) -> Read {
    again::<weft_model::Proposal>(bytes)
}

/// Decodes a snapshot, as it is on disk and in messages.
pub fn snapshot(sealed: &[u8]) -> Read {
    let (meta, state) = snapshot::unpack(sealed).map_err(text)?;
    snapshot::pack(&meta, state.to_vec()).map(|bytes| bytes.to_vec()).map_err(text)
}

/// Decodes a snapshot without its seal.
pub fn image(body: &[u8]) -> Read {
    snapshot(&snapshot::sealed(body))
}

/// Decodes the identity file without its seal.
pub fn identity(body: &[u8]) -> Read {
    again::<identity::Identity>(body)
}

/// Decodes the peers file without its seal.
pub fn peers(body: &[u8]) -> Read {
    again::<Fence>(body)
}

pub fn record(bytes: &[u8]) -> Read {
    log::disk::again(bytes).map_err(|error| error.to_string())
}

/// Reassembles snapshots. Each piece has the sender's number, the transfer's number, offset, total
/// size and data; returns the complete snapshots.
pub fn pieces(pieces: &[(u64, u64, u64, u64, Vec<u8>)]) -> Vec<Bytes> {
    let mut assembly = Assembly::default();
    let mut wholes = Vec::new();
    for (from, transfer, offset, total, bytes) in pieces {
        let piece = SnapshotPiece {
            vote: Vote::new_committed(1, 1),
            transfer: *transfer,
            offset: *offset,
            total: *total,
            bytes: Blob(Bytes::copy_from_slice(bytes)),
        };
        wholes.extend(assembly.add(*from, &piece).ok().flatten());
    }
    wholes
}
