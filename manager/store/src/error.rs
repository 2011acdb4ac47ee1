//! Errors of the store.

use std::io;
use std::time::Duration;

use crate::{ConfigError, IdentityError, Peer, Refusal};

/// A message that got no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// The peer is unreachable; the sender backs off.
    #[error("cannot reach {address}: {reason}")]
    Unreachable { address: String, reason: String },
    /// The connection broke during the call; the sender retries at once.
    #[error("connection to {address} lost: {reason}")]
    Interrupted { address: String, reason: String },
    #[error("no answer after {after:?}")]
    Timeout { after: Duration },
}

/// The store could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("invalid configuration")]
    Config(#[from] ConfigError),
    #[error("cannot load the store's identity")]
    Identity(#[from] IdentityError),
    #[error("cannot open the store in {place}")]
    Storage { place: String, source: io::Error },
    #[error("cannot start Raft: {reason}")]
    Raft { reason: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileFault {
    /// The files are damaged or incomplete, or belong to another store.
    Damaged,
    /// A later release has written them.
    LaterRelease,
}

impl OpenError {
    /// Returns what is wrong with the files, if their content is the cause.
    pub fn file_fault(&self) -> Option<FileFault> {
        match self {
            Self::Identity(IdentityError::LaterRelease { .. }) => Some(FileFault::LaterRelease),
            Self::Identity(
                IdentityError::Damaged { .. }
                | IdentityError::Missing { .. }
                | IdentityError::Foreign { .. },
            ) => Some(FileFault::Damaged),
            Self::Storage { source, .. } => storage_fault(source),
            Self::Identity(IdentityError::Io { .. }) | Self::Config(_) | Self::Raft { .. } => None,
        }
    }
}

/// Every error that does not come from the system is about the content. The Raft library turns the
/// errors that it passes on into text, so only that tells them apart.
fn storage_fault(error: &io::Error) -> Option<FileFault> {
    use io::ErrorKind::{InvalidData, InvalidInput, Other, UnexpectedEof};
    let text = error.to_string();
    if text.contains("a later release") || text.contains("this version supports") {
        return Some(FileFault::LaterRelease);
    }
    let content = matches!(error.kind(), InvalidData | InvalidInput | UnexpectedEof | Other);
    (content && !text.contains("(os error ")).then_some(FileFault::Damaged)
}

/// A store could not be made the start of a new cluster.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error("cannot open the store")]
    Open(#[from] OpenError),
    /// Under the old ID the abandoned managers could come back and be trusted.
    #[error("the store already belongs to cluster {cluster}; the new cluster needs another ID")]
    SameCluster { cluster: String },
    #[error("the store in {place} has no log to recover from")]
    Empty { place: String },
    #[error("cannot write to the store in {place}")]
    Write { place: String, source: io::Error },
}

/// The Raft engine has failed. It cannot recover by itself; the process must be restarted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the Raft engine has failed: {reason}")]
pub struct FatalError {
    pub reason: String,
}

/// A command was not written, or its outcome is unknown.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ProposeError {
    /// Not written: retry on the leader, if it is known.
    #[error("this manager is not the leader{}", leader_hint(.leader.as_ref()))]
    NotLeader { leader: Option<Peer> },
    /// Not written: this leader has lost its majority.
    #[error("no quorum: a majority of managers does not answer")]
    NoQuorum,
    /// Not written: too many proposals are waiting.
    #[error("too many proposals in flight: limit {limit}, waited {waited:?}")]
    Overloaded { limit: usize, waited: Duration },
    /// Not written: the leader's disk is nearly full, and no other manager can lead.
    #[error("this manager's disk is nearly full: {free} bytes free, {reserve} reserved")]
    NoRoom { free: u64, reserve: u64 },
    /// Not written: too many disks are nearly full for a majority to store it.
    #[error("no quorum: the disks of managers {managers:?} are nearly full")]
    NoRoomElsewhere { managers: Vec<u64> },
    /// The command may or may not take effect, now or later; retries must be deduplicated by
    /// content.
    #[error("outcome unknown after {waited:?}: {reason}")]
    Unknown { waited: Duration, reason: String },
    #[error("the proposal has {size} bytes, limit {limit}")]
    TooBig { size: usize, limit: usize },
    #[error("cannot encode the proposal: {reason}")]
    Encode { reason: String },
    #[error(transparent)]
    Fatal(FatalError),
    #[error("the store is shut down")]
    Closed,
}

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ReadError {
    #[error("this manager is not the leader{}", leader_hint(.leader.as_ref()))]
    NotLeader { leader: Option<Peer> },
    #[error("no quorum: a majority of managers does not answer")]
    NoQuorum,
    #[error("leadership not confirmed within {waited:?}")]
    Timeout { waited: Duration },
    /// A new leader cannot commit the entries that others still lack.
    #[error("no quorum: the disks of managers {managers:?} are nearly full")]
    NoRoom { managers: Vec<u64> },
    #[error(transparent)]
    Fatal(FatalError),
    #[error("the store is shut down")]
    Closed,
}

/// A membership change failed, or its outcome is unknown.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum MemberError {
    #[error("this manager is not the leader{}", leader_hint(.leader.as_ref()))]
    NotLeader { leader: Option<Peer> },
    #[error("no quorum: a majority of managers does not answer")]
    NoQuorum,
    #[error("this store already belongs to a cluster")]
    AlreadyInitialized,
    #[error("manager {number} is not a member")]
    NotMember { number: u64 },
    #[error("manager {number} is already a member, with store {incarnation}")]
    AlreadyMember { number: u64, incarnation: super::Incarnation },
    #[error("manager {number} is {lag} entries behind, limit {limit}")]
    NotCaughtUp { number: u64, lag: u64, limit: u64 },
    #[error("manager {number} is the last voter")]
    LastVoter { number: u64 },
    #[error("no other voter can take over")]
    NoOtherVoter,
    #[error("another membership change is in progress")]
    InProgress,
    #[error("manager {number} was refused")]
    Refused { number: u64, source: Refusal },
    #[error("Raft refused the change: {reason}")]
    Invalid { reason: String },
    #[error("outcome unknown after {waited:?}: {reason}")]
    Unknown { waited: Duration, reason: String },
    #[error(transparent)]
    Fatal(FatalError),
    #[error("the store is shut down")]
    Closed,
}

fn leader_hint(leader: Option<&Peer>) -> String {
    match leader {
        Some(peer) => format!("; the leader is manager {} at {}", peer.number, peer.address),
        None => "; no leader is known".to_owned(),
    }
}
