//! Membership changes and status.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::error::{ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use tokio::time::Instant;

use crate::errors;
use crate::types::{NodeRecord, StoredMembership, TypeConfig};
use crate::{Follower, Machine, Member, MemberError, Status, Store};

/// Number of maximum election timeouts without an answer after which a manager counts as silent.
const SILENT_AFTER: u32 = 3;

type Changed =
    Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

impl<M: Machine, P> Store<M, P> {
    /// Makes this store the first and only member of a new cluster; others reach it at `address`.
    ///
    /// # Errors
    /// [`MemberError::AlreadyInitialized`] if it already belongs to a cluster.
    pub async fn initialize(&self, address: impl Into<String>) -> Result<(), MemberError> {
        let record = NodeRecord { address: address.into(), incarnation: self.boot().incarnation };
        let members = BTreeMap::from([(self.node.config.number, record)]);
        let done = self.in_time(self.node.raft.initialize(members)).await.map_err(too_late)?;
        done.map_err(|error| errors::initialize(error, &self.lead()))
    }

    /// Adds a manager without a vote, which starts replicating the log to it. Repeating it is not
    /// an error. Leader only.
    pub async fn add_learner(&self, member: Member) -> Result<(), MemberError> {
        let Member { number, address, incarnation } = member;
        if let Some(there) = self.members().into_iter().find(|there| there.number == number) {
            // Adding the same store again is a repeated request. Another store must not take over a
            // number whose log the others rely on.
            if there.incarnation == incarnation {
                return Ok(());
            }
            return Err(MemberError::AlreadyMember { number, incarnation: there.incarnation });
        }
        let record = NodeRecord { address, incarnation };
        self.finish(self.in_time(self.node.raft.add_learner(number, record, false)).await)
    }

    /// Gives a learner a vote once it has caught up. Leader only.
    pub async fn promote(&self, number: u64) -> Result<(), MemberError> {
        if self.voters().iter().any(|voter| voter.number == number) {
            return Ok(());
        }
        let status = self.status();
        if !status.leadership.is_leader() {
            return Err(MemberError::NotLeader { leader: status.leadership.leader });
        }
        if !status.learners.iter().any(|learner| learner.number == number) {
            return Err(MemberError::NotMember { number });
        }
        if let Some(refusal) = status.refusals.get(&number) {
            return Err(MemberError::Refused { number, source: refusal.clone() });
        }
        let follower = status.followers.get(&number).copied().unwrap_or_default();
        // A learner must have the membership that names it, or it could never stand for election.
        let named_at = self.membership().log_id().map_or(0, |id| id.index);
        let limit =
            self.node.config.limits.promote_lag.min(status.last_log.saturating_sub(named_at));
        let lag = if follower.matched.is_some() { follower.lag } else { status.last_log };
        if follower.matched.is_none() || lag > limit {
            return Err(MemberError::NotCaughtUp { number, lag, limit });
        }
        self.change(ChangeMembers::AddVoterIds([number].into()), true).await
    }

    /// Completes an interrupted change of the voters. Leader only.
    pub async fn settle(&self) -> Result<(), MemberError> {
        self.change(ChangeMembers::AddVoterIds(BTreeSet::new()), true).await
    }

    /// Removes the vote of a manager, which stays as a learner. Leader only.
    pub async fn demote(&self, number: u64) -> Result<(), MemberError> {
        self.check_other_voters(number)?;
        self.change(ChangeMembers::RemoveVoters([number].into()), true).await
    }

    /// Removes the votes of all other managers. For tests: unlike a change of one voter, it takes
    /// two entries, as every change does under a leader of an earlier release.
    #[doc(hidden)]
    pub async fn demote_others(&self) -> Result<(), MemberError> {
        self.change(ChangeMembers::ReplaceAllVoters([self.node.config.number].into()), true).await
    }

    /// Removes a manager. Its number must never be reused. Leader only; a leader that removes
    /// itself hands over its leadership.
    pub async fn remove(&self, number: u64) -> Result<(), MemberError> {
        if self.voters().iter().any(|voter| voter.number == number) {
            self.check_other_voters(number)?;
            return self.change(ChangeMembers::RemoveVoters([number].into()), false).await;
        }
        if !self.learners().iter().any(|learner| learner.number == number) {
            return Err(MemberError::NotMember { number });
        }
        self.change(ChangeMembers::RemoveNodes([number].into()), false).await
    }

    /// Changes the address of a member. Leader only.
    pub async fn set_address(&self, number: u64, address: String) -> Result<(), MemberError> {
        let Some(there) = self.members().into_iter().find(|there| there.number == number) else {
            return Err(MemberError::NotMember { number });
        };
        if there.address == address {
            return Ok(());
        }
        // Change only the address: another incarnation would mean another store.
        let record = NodeRecord { address, incarnation: there.incarnation };
        self.change(ChangeMembers::SetNodes([(number, record)].into()), true).await
    }

    /// Transfers leadership to `to`, or to the most up-to-date voter, and waits until another
    /// manager leads. Leader only.
    ///
    /// # Errors
    /// [`MemberError`]; this manager may still be the leader then.
    pub async fn transfer_leadership(&self, to: Option<u64>) -> Result<(), MemberError> {
        let status = self.status();
        if !status.leadership.is_leader() {
            return Err(MemberError::NotLeader { leader: status.leadership.leader });
        }
        let own = self.node.config.number;
        let furthest = || {
            let others = status.voters.iter().filter(|voter| voter.number != own);
            others.max_by_key(|voter| status.followers.get(&voter.number).and_then(|f| f.matched))
        };
        let to = to.or_else(|| furthest().map(|v| v.number)).ok_or(MemberError::NoOtherVoter)?;
        if to == own {
            return Ok(());
        }
        if !status.voters.iter().any(|voter| voter.number == to) {
            return Err(MemberError::NotMember { number: to });
        }
        let triggered = self.node.raft.trigger().transfer_leader(to).await;
        triggered.map_err(|error| {
            errors::member(RaftError::Fatal(error), &self.lead(), Duration::ZERO)
        })?;
        let mut leadership = self.leadership();
        let moved = leadership
            .wait_for(|now| now.leader.as_ref().is_some_and(|leader| leader.number != own));
        let moved = self.in_time(moved).await.map_err(too_late)?;
        moved.map(drop).map_err(|_| MemberError::Closed)
    }

    /// Returns the voters, according to the last membership in this manager's log.
    pub fn voters(&self) -> Vec<Member> {
        let voters: BTreeSet<u64> = self.membership().voter_ids().collect();
        self.members().into_iter().filter(|member| voters.contains(&member.number)).collect()
    }

    pub fn learners(&self) -> Vec<Member> {
        let voters: BTreeSet<u64> = self.membership().voter_ids().collect();
        self.members().into_iter().filter(|member| !voters.contains(&member.number)).collect()
    }

    pub fn status(&self) -> Status {
        let (context, config) = (&self.node.context, &self.node.config);
        let metrics = self.node.raft.metrics().borrow_watched().clone();
        let index = |id: Option<super::types::LogId>| id.map_or(0, |id| id.index);
        let last_log = metrics.last_log_index.unwrap_or(0);
        let followers = metrics.replication.into_iter().flatten();
        let followers = followers.filter(|(number, _)| *number != config.number);
        let follower = |matched: Option<super::types::LogId>| Follower {
            matched: matched.map(|id| id.index),
            lag: last_log.saturating_sub(index(matched)),
        };
        let joint = metrics.membership_config.membership().get_joint_config().len() > 1;
        let committed = index(metrics.local_committed);
        // The members come from the same metrics as `settled`, which describes them.
        let voter_ids: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let (voters, learners) = members_of(&metrics.membership_config)
            .partition(|member| voter_ids.contains(&member.number));
        let followers: BTreeMap<_, _> =
            followers.map(|(number, matched)| (number, follower(matched))).collect();
        // The last answers of other managers may be from an earlier term.
        let mut short_of_room = context.short_of_room();
        short_of_room.retain(|number| *number == config.number || followers.contains_key(number));
        // A follower hears from the others only when it asks for their votes.
        let lag_wait = context.lag().longest_wait(Instant::now());
        Status {
            number: config.number,
            boot: context.boot,
            leadership: self.node.signals.leadership.borrow().clone(),
            voters,
            learners,
            joint,
            settled: !joint && committed >= index(*metrics.membership_config.log_id()),
            last_log,
            committed,
            applied: *self.node.view.applied.borrow(),
            snapshot: index(metrics.snapshot),
            purged: index(metrics.purged),
            mark: context.shown().mark,
            followers,
            answering: context.answering(config.timings.election_max * SILENT_AFTER + lag_wait),
            remembered: context.remembered(),
            refusals: context.refusals(),
            short_of_room,
            condemned: context.condemned().borrow().clone(),
        }
    }

    fn membership(&self) -> Arc<StoredMembership> {
        self.node.raft.server_metrics().borrow_watched().membership_config.clone()
    }

    fn members(&self) -> Vec<Member> {
        members_of(&self.membership()).collect()
    }

    fn check_other_voters(&self, number: u64) -> Result<(), MemberError> {
        let voters = self.voters();
        if !voters.iter().any(|voter| voter.number == number) {
            return Err(MemberError::NotMember { number });
        }
        if voters.len() == 1 {
            return Err(MemberError::LastVoter { number });
        }
        Ok(())
    }

    /// With `retain`, voters that lose their vote stay as learners.
    async fn change(
        &self,
        change: ChangeMembers<u64, NodeRecord>,
        retain: bool,
    ) -> Result<(), MemberError> {
        self.finish(self.in_time(self.node.raft.change_membership(change, retain)).await)
    }

    fn finish(&self, changed: Result<Changed, Duration>) -> Result<(), MemberError> {
        let waited = self.node.config.deadline;
        let changed = changed.map_err(too_late)?;
        changed.map(drop).map_err(|error| errors::member(error, &self.lead(), waited))
    }
}

fn members_of(membership: &StoredMembership) -> impl Iterator<Item = Member> {
    membership.nodes().map(|(number, record)| Member {
        number: *number,
        address: record.address.clone(),
        incarnation: record.incarnation,
    })
}

fn too_late(waited: Duration) -> MemberError {
    MemberError::Unknown { waited, reason: "the majority did not answer in time".to_owned() }
}
