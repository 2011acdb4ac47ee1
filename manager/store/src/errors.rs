//! Conversion of the library's errors.

use std::time::Duration;

use openraft::error::{
    ChangeMembershipError, ClientWriteError, ForwardReason, ForwardToLeader, InitializeError,
    LinearizableReadError, RaftError,
};

use crate::types::TypeConfig;
use crate::{FatalError, MemberError, Peer, ProposeError, ReadError};

#[derive(Clone, Debug)]
pub(crate) struct ErrorContext {
    /// The last known leader.
    pub(crate) known: Option<Peer>,
    pub(crate) number: u64,
    pub(crate) closed: bool,
    pub(crate) fatal: Option<FatalError>,
}

impl ErrorContext {
    /// Converts the reason why this manager did not handle a call.
    fn elsewhere<E>(
        &self,
        forward: &ForwardToLeader<TypeConfig>,
        no_quorum: E,
        not_leader: fn(Option<Peer>) -> E,
    ) -> E {
        match forward.reason {
            ForwardReason::LeaseExpired => no_quorum,
            ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => {
                let named = forward.leader_id.zip(forward.leader_node.as_ref());
                let named =
                    named.map(|(number, record)| Peer { number, address: record.address.clone() });
                // Never return this manager, which has just refused the call.
                let leader = named.or_else(|| self.known.clone());
                not_leader(leader.filter(|peer| peer.number != self.number))
            }
        }
    }

    /// Returns the fatal error; `None` if the store was shut down.
    fn dead(&self, reason: &dyn std::fmt::Display) -> Option<FatalError> {
        if self.closed {
            return None;
        }
        Some(self.fatal.clone().unwrap_or_else(|| FatalError { reason: reason.to_string() }))
    }
}

pub(crate) fn propose(
    error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
    lead: &ErrorContext,
    waited: Duration,
) -> ProposeError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            lead.elsewhere(&forward, ProposeError::NoQuorum, |leader| ProposeError::NotLeader {
                leader,
            })
        }
        RaftError::APIError(
            error @ (ClientWriteError::LogEntryDiscarded(_)
            | ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_)),
        ) => ProposeError::Unknown { waited, reason: error.to_string() },
        RaftError::Fatal(error) => {
            lead.dead(&error).map_or(ProposeError::Closed, ProposeError::Fatal)
        }
    }
}

pub(crate) fn read(
    error: RaftError<TypeConfig, LinearizableReadError<TypeConfig>>,
    lead: &ErrorContext,
) -> ReadError {
    match error {
        RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => {
            lead.elsewhere(&forward, ReadError::NoQuorum, |leader| ReadError::NotLeader { leader })
        }
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => ReadError::NoQuorum,
        RaftError::Fatal(error) => lead.dead(&error).map_or(ReadError::Closed, ReadError::Fatal),
    }
}

pub(crate) fn member(
    error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
    lead: &ErrorContext,
    waited: Duration,
) -> MemberError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            lead.elsewhere(&forward, MemberError::NoQuorum, |leader| MemberError::NotLeader {
                leader,
            })
        }
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_),
        )) => MemberError::InProgress,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::LearnerNotFound(missing),
        )) => MemberError::NotMember { number: missing.node_id },
        RaftError::APIError(
            error @ (ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_)),
        ) => MemberError::Invalid { reason: error.to_string() },
        RaftError::APIError(error @ ClientWriteError::LogEntryDiscarded(_)) => {
            MemberError::Unknown { waited, reason: error.to_string() }
        }
        RaftError::Fatal(error) => {
            lead.dead(&error).map_or(MemberError::Closed, MemberError::Fatal)
        }
    }
}

pub(crate) fn initialize(
    error: RaftError<TypeConfig, InitializeError<TypeConfig>>,
    lead: &ErrorContext,
) -> MemberError {
    match error {
        RaftError::APIError(InitializeError::NotAllowed(_)) => MemberError::AlreadyInitialized,
        RaftError::APIError(
            error @ (InitializeError::NotInMembers(_) | InitializeError::InvalidMembership(_)),
        ) => MemberError::Invalid { reason: error.to_string() },
        RaftError::Fatal(error) => {
            lead.dead(&error).map_or(MemberError::Closed, MemberError::Fatal)
        }
    }
}
