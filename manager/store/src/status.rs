//! Status of a store.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Boot, HighWaterMark, Incarnation, Known, Peer, Refusal};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower,
    Candidate,
    /// Receives the log but has no vote, or does not belong to a cluster yet.
    #[default]
    Learner,
    /// The store is shut down or has failed.
    Stopped,
}

/// The current leader, as far as this manager knows.
///
/// A new leader has the whole committed log but may not have applied it yet: call
/// [`super::Store::read_barrier`] before acting on `view`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The last known leader; it may have failed since.
    pub leader: Option<Peer>,
    /// Raft term; each term has at most one leader.
    pub term: u64,
    pub role: Role,
}

impl Leadership {
    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub number: u64,
    pub address: String,
    /// Incarnation of the store that it was added with.
    pub incarnation: Incarnation,
}

/// Replication progress of a follower or learner, seen from the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Follower {
    /// Last index known to match; `None` before the first answer.
    pub matched: Option<u64>,
    /// Number of entries behind the leader's last one.
    pub lag: u64,
}

/// Number of proposals on this manager since the store was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Proposals {
    pub asked: u64,
    /// Proposals that failed or may have failed, not counting those refused by the state.
    pub failed: u64,
}

impl Status {
    /// Returns whether a manager is a voter or a learner in the last membership of this log.
    pub fn has_member(&self, number: u64) -> bool {
        self.voters.iter().chain(&self.learners).any(|member| member.number == number)
    }

    /// Returns the voters that do not answer this manager, if there is no majority without them.
    pub fn missing(&self) -> Vec<&Member> {
        let there =
            |voter: &&Member| voter.number == self.number || self.answering.contains(&voter.number);
        let answer = self.voters.iter().filter(there).count();
        let missing = self.voters.iter().filter(|voter| !there(voter));
        if answer > self.voters.len() / 2 { Vec::new() } else { missing.collect() }
    }

    /// Returns whether the other managers refuse the store of a manager, so that its vote is
    /// missing.
    pub fn is_refused(&self, number: u64) -> bool {
        self.refusals.get(&number).is_some_and(|refusal| refusal.condemns(number))
    }
}

/// Status of a store, for status output and metrics.
#[derive(Clone, Debug)]
pub struct Status {
    pub number: u64,
    pub boot: Boot,
    pub leadership: Leadership,
    pub voters: Vec<Member>,
    pub learners: Vec<Member>,
    /// Whether a change of the voters was interrupted: until it is completed, two majorities are
    /// needed.
    pub joint: bool,
    /// Whether a majority has the current list of voters: until then the previous one may still
    /// decide.
    pub settled: bool,
    /// Last entry in the log, durable or not.
    pub last_log: u64,
    pub committed: u64,
    pub applied: u64,
    /// Last entry included in the newest snapshot.
    pub snapshot: u64,
    /// Last entry removed from the log.
    pub purged: u64,
    pub mark: HighWaterMark,
    /// Leader only.
    pub followers: BTreeMap<u64, Follower>,
    /// The other managers that have answered this one recently. A follower contacts them only while
    /// there is no leader.
    pub answering: BTreeSet<u64>,
    /// Latest start and high-water mark of each other manager, from any source.
    pub remembered: BTreeMap<u64, Known>,
    /// The last refusal between this manager and each other one, until a message succeeds.
    pub refusals: BTreeMap<u64, Refusal>,
    /// Which of this manager and its followers have disks that are nearly full.
    pub short_of_room: BTreeSet<u64>,
    /// Why this store is excluded from the cluster; it neither votes nor stands for election.
    pub condemned: Option<Refusal>,
}
