//! The messages between managers, with their common header.

use std::collections::BTreeMap;

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, TransferLeaderResponse,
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
    Vote(Ballot),
    PreVote(Ballot),
    Transfer(TransferLeaderRequest<TypeConfig>),
    Snapshot(SnapshotPiece),
}

/// A request for a vote. The library's own type has changed its fields, and managers of all
/// releases must understand each other.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ballot {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// The leader has asked the candidate to take over, so voters do not wait for its lease to end.
    #[serde(default)]
    leadership_transfer: bool,
}

impl From<VoteRequest<TypeConfig>> for Ballot {
    fn from(request: VoteRequest<TypeConfig>) -> Self {
        let VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        Ballot { vote, last_log_id, leadership_transfer: leadership_transfer_from.is_some() }
    }
}

impl Ballot {
    /// Returns the request for a voter whose current vote is `own`.
    pub(crate) fn into_request(self, own: Vote) -> VoteRequest<TypeConfig> {
        let Ballot { vote, last_log_id, leadership_transfer } = self;
        // A successor stands in the term after that of its leader, and a term has only one leader.
        let is_next_term = own.leader_id.term.checked_add(1) == Some(vote.leader_id.term);
        let is_from_own_leader = leadership_transfer && own.committed && is_next_term;
        let leadership_transfer_from = is_from_own_leader.then_some(own);
        VoteRequest { vote, last_log_id, leadership_transfer_from }
    }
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
    Append(Appended),
    Vote(VoteResponse<TypeConfig>),
    Transfer(TransferLeaderResponse<TypeConfig>),
    /// The piece was accepted; more are needed.
    Piece,
    /// The whole snapshot was installed, or its vote was outdated.
    Snapshot {
        vote: Vote,
    },
}

/// The answer to entries or a heartbeat.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Appended {
    Success,
    /// The log lacks the entry that precedes those of the request.
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for Appended {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Appended::Success,
            Err(AppendError::Conflict { log_id: _, hint: _ }) => Appended::Conflict,
            Err(AppendError::HigherVote(vote)) => Appended::HigherVote(vote),
        }
    }
}

impl Appended {
    /// Returns the result of a request for the entries after `previous`, up to `last`. Returns
    /// `None` for a conflict at the start of the log, where none is possible.
    pub(crate) fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<TypeConfig>> {
        Some(match self {
            Appended::Success => Ok(last),
            Appended::Conflict => Err(AppendError::Conflict { log_id: previous?, hint: None }),
            Appended::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::codec;
    use crate::types::log_id;

    fn sent(message: &impl Serialize) -> Value {
        let bytes = codec::encode("a message", message).expect("encodes");
        codec::decode("a message", &bytes).expect("decodes")
    }

    fn transfer(from: Vote) -> Ballot {
        let vote = Vote::new(from.leader_id.term + 1, 2);
        Ballot::from(VoteRequest { vote, last_log_id: None, leadership_transfer_from: Some(from) })
    }

    #[test]
    fn a_ballot_has_the_fields_that_earlier_releases_read() {
        let vote = json!({"leader_id": {"term": 8, "voted_for": 2}, "committed": false});
        let expected = json!({"vote": vote, "last_log_id": null, "leadership_transfer": true});
        assert_eq!(sent(&transfer(Vote::new_committed(7, 1))), expected);
    }

    #[test]
    fn answers_to_entries_have_the_names_that_earlier_releases_read() {
        assert_eq!(sent(&Appended::Success), json!("Success"));
        assert_eq!(sent(&Appended::Conflict), json!("Conflict"));
        let vote = json!({"leader_id": {"term": 7, "voted_for": 1}, "committed": true});
        let higher = Appended::HigherVote(Vote::new_committed(7, 1));
        assert_eq!(sent(&higher), json!({"HigherVote": vote}));
    }

    #[test]
    fn a_transfer_ends_only_the_lease_of_the_leader_that_made_it() {
        let leader = Vote::new_committed(7, 1);
        let ended = |own| transfer(leader).into_request(own).leadership_transfer_from;
        assert_eq!(ended(leader), Some(leader));
        assert_eq!(ended(Vote::new_committed(6, 3)), None);
        assert_eq!(ended(Vote::new_committed(8, 3)), None);
        assert_eq!(ended(Vote::new(7, 3)), None);

        let ordinary = Ballot::from(VoteRequest::new(Vote::new(8, 2), None));
        assert_eq!(ordinary.into_request(leader).leadership_transfer_from, None);
    }

    #[test]
    fn an_answer_refers_to_the_entries_of_its_request() {
        let previous = log_id(1, 4);
        let last = Some(log_id(2, 9));
        assert_eq!(Appended::Success.into_result(Some(previous), last), Some(Ok(last)));
        let conflict = AppendError::Conflict { log_id: previous, hint: None };
        assert_eq!(Appended::Conflict.into_result(Some(previous), last), Some(Err(conflict)));
        assert_eq!(Appended::Conflict.into_result(None, last), None);
    }
}
