//! The messages between managers, with their common header.

use std::collections::BTreeMap;

use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use crate::disk_space::Space;
use crate::fence::{Incarnation, Known, Refusal};
use crate::types::{Blob, LogId, TypeConfig, Vote};

/// Maximum size of a message for the transport. gRPC accepts up to 4 MiB by default.
pub const MAX_MESSAGE_BYTES: usize = 3 * 1024 * 1024;
/// Maximum size of an encoded proposal. An append message with the entries read before it (1 MiB)
/// and one more proposal stays below [`MAX_MESSAGE_BYTES`].
pub const MAX_PROPOSAL_BYTES: usize = 1024 * 1024;
pub(crate) const SNAPSHOT_PIECE_BYTES: usize = 1024 * 1024;
pub(crate) const MAX_SNAPSHOT_BYTES: u64 = 1024 * 1024 * 1024;

/// A message with the identity of the sender's store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) cluster: String,
    pub(crate) from: u64,
    pub(crate) to: u64,
    /// Boot and high-water mark of the sender.
    pub(crate) shown: Known,
    /// Incarnation that the sender's membership has for the recipient.
    pub(crate) expected: Incarnation,
    /// The sender's memory of all managers, including the recipient.
    pub(crate) remembered: BTreeMap<u64, Known>,
    /// Entry of the sender's membership, if that has the sender's incarnation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) member_at: Option<LogId>,
    pub(crate) body: Body,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Body {
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<TypeConfig>),
    PreVote(VoteRequest<TypeConfig>),
    Transfer(TransferLeaderRequest<TypeConfig>),
    Snapshot(SnapshotPiece),
}

/// A piece of a snapshot. The first piece starts a new transfer and cancels an incomplete one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SnapshotPiece {
    pub(crate) vote: Vote,
    /// Distinguishes the transfers of one sender.
    pub(crate) transfer: u64,
    pub(crate) offset: u64,
    /// Size of the whole snapshot in bytes.
    pub(crate) total: u64,
    pub(crate) bytes: Blob,
}

/// An answer or a refusal, with the identity of the responder's store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Response {
    pub(crate) from: u64,
    pub(crate) shown: Known,
    pub(crate) result: Result<Answer, Refusal>,
    /// Disk space of the responder.
    #[serde(default)]
    pub(crate) space: Space,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    Append(AppendEntriesResponse<TypeConfig>),
    Vote(VoteResponse<TypeConfig>),
    Transfer(TransferLeaderResponse<TypeConfig>),
    /// The piece was accepted; more are needed.
    Piece,
    /// The whole snapshot was installed, or its vote was outdated.
    Snapshot {
        vote: Vote,
    },
}
