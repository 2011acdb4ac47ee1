//! State shared by all Raft messages: the identity of this store, what it remembers of the others,
//! and whether it may still take part.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::{sync::watch, time::Instant};

use crate::disk_space::{DiskSpace, Space};
use crate::fence::{Boot, Fence, Incarnation, Known, Refusal, compare};
use crate::high_water_mark::DurableMark;
use crate::identity::succeeds;
use crate::lag::Lag;
use crate::message::{Body, Request};
use crate::types::{LogId, StoredMembership};

/// Shared by the sending and the receiving side of a store.
#[derive(Debug)]
pub(crate) struct RaftContext {
    /// ID of the managers' group.
    group: Mutex<String>,
    pub(crate) number: u64,
    pub(crate) boot: Boot,
    pub(crate) room: DiskSpace,
    mark: Arc<DurableMark>,
    fence: Mutex<Fence>,
    /// Newest membership in the log, applied or not; updated by a task of the store.
    membership: Mutex<Arc<StoredMembership>>,
    /// Why this store is excluded from the cluster.
    condemned: watch::Sender<Option<Refusal>>,
    /// The last refusal between this manager and each other one, in either direction.
    refusals: Mutex<BTreeMap<u64, Refusal>>,
    /// Managers whose disks were nearly full in their last answer.
    short: Mutex<BTreeMap<u64, Space>>,
    /// Time of each manager's last answer.
    answered: Mutex<BTreeMap<u64, Instant>>,
    /// The leader whose entries or heartbeats were last accepted, and when.
    followed: Mutex<Option<(u64, Instant)>>,
    lag: Mutex<Lag>,
}

impl RaftContext {
    pub(crate) fn new(
        group: String,
        number: u64,
        boot: Boot,
        room: DiskSpace,
        mark: Arc<DurableMark>,
        fence: Fence,
        lag: Lag,
    ) -> Self {
        RaftContext {
            group: Mutex::new(group),
            number,
            boot,
            room,
            mark,
            fence: Mutex::new(fence),
            membership: Mutex::default(),
            condemned: watch::Sender::new(None),
            refusals: Mutex::default(),
            short: Mutex::default(),
            answered: Mutex::default(),
            followed: Mutex::default(),
            lag: Mutex::new(lag),
        }
    }

    /// Returns the boot and high-water mark that this store sends.
    pub(crate) fn shown(&self) -> Known {
        Known { boot: self.boot, mark: self.mark.get() }
    }

    /// Builds a message for manager `to`, whose incarnation in the membership is `expected`.
    pub(crate) fn request(&self, to: u64, expected: Incarnation, body: Body) -> Request {
        Request {
            cluster: self.group(),
            from: self.number,
            to,
            shown: self.shown(),
            expected,
            remembered: self.remembered(),
            member_at: self.member_at(),
            body,
        }
    }

    /// Checks the sender and recipient of a message before it is processed. `proved` is the manager
    /// that the connection has authenticated.
    pub(crate) fn check_request(&self, proved: u64, request: &Request) -> Result<(), Refusal> {
        let own = self.group();
        if request.cluster != own {
            let got = request.cluster.clone();
            return Err(Refusal::WrongCluster { own, got });
        }
        if request.from != proved {
            return Err(Refusal::WrongSender { claimed: request.from, proved });
        }
        if request.to != self.number {
            return Err(Refusal::WrongTarget { own: self.number, got: request.to });
        }
        if request.expected == self.boot.incarnation {
            self.readmit();
        }
        if let Some(refusal) = self.condemned.borrow().clone() {
            return Err(refusal);
        }
        // A membership that is behind may have the sender's previous store, and only the sender may
        // be able to bring it up to date. A wiped store is in no membership, so members refuse it.
        let own_at = self.member_at();
        let expected = match own_at.is_none() || own_at < request.member_at {
            true => Some(request.shown.boot.incarnation),
            false => self.expected(request.from),
        };
        self.admit_as(request.from, request.shown, expected)?;
        self.check_self(request.expected, request.remembered.get(&self.number))?;
        self.hear(&request.remembered);
        Ok(())
    }

    pub(crate) fn group(&self) -> String {
        self.group.lock().clone()
    }

    /// Returns whether this store belongs to no group yet, and `group` was created by a recovery of
    /// the cluster.
    pub(crate) fn may_join(&self, group: &str) -> bool {
        let empty = self.membership.lock().nodes().next().is_none();
        empty && succeeds(group, &self.group())
    }

    pub(crate) fn set_group(&self, group: &str) {
        group.clone_into(&mut self.group.lock());
    }

    /// Excludes this store if `group` was created by a later recovery than its own group.
    pub(crate) fn superseded_by(&self, group: &str) {
        if succeeds(group, &self.group()) && !self.may_join(group) {
            self.condemn(&Refusal::Superseded { number: self.number, group: group.to_owned() });
        }
    }

    /// Checks the boot and mark that a manager sent in a message or an answer, and remembers them.
    pub(crate) fn admit(&self, number: u64, shown: Known) -> Result<(), Refusal> {
        self.admit_as(number, shown, self.expected(number))
    }

    fn admit_as(
        &self,
        number: u64,
        shown: Known,
        expected: Option<Incarnation>,
    ) -> Result<(), Refusal> {
        let verdict = self.fence.lock().admit(number, shown, expected);
        if let Err(refusal) = &verdict {
            self.note_refusal(number, refusal);
        }
        verdict
    }

    /// Records a refusal by a peer, and accepts it if it concerns this store.
    pub(crate) fn refused_by(&self, number: u64, refusal: &Refusal) {
        self.note_refusal(number, refusal);
        // Only members of the group are trusted.
        if refusal.condemns(self.number) && self.expected(number).is_some() {
            self.condemn(refusal);
        }
    }

    /// Records that communication with a manager has succeeded.
    pub(crate) fn accepted_by(&self, number: u64) {
        self.refusals.lock().remove(&number);
    }

    /// Records an answer of manager `number`, whatever it says.
    pub(crate) fn answers(&self, number: u64) {
        self.answered.lock().insert(number, Instant::now());
    }

    /// Returns the other managers that have answered within `patience`.
    pub(crate) fn answering(&self, patience: Duration) -> BTreeSet<u64> {
        let answered = self.answered.lock();
        let lately = answered.iter().filter(|(_, at)| at.elapsed() < patience);
        lately.map(|(number, _)| *number).collect()
    }

    /// Records that a message of `leader` was accepted.
    pub(crate) fn follows(&self, leader: u64) {
        *self.followed.lock() = Some((leader, Instant::now()));
        self.lag().postpone_election(Instant::now());
    }

    pub(crate) fn lag(&self) -> MutexGuard<'_, Lag> {
        self.lag.lock()
    }

    /// Returns the time since a message of `leader` was last accepted.
    pub(crate) fn silence_of(&self, leader: u64) -> Option<Duration> {
        let followed = *self.followed.lock();
        followed.filter(|(number, _)| *number == leader).map(|(_, at)| at.elapsed())
    }

    /// Records how much space manager `number` has on its disk.
    pub(crate) fn note_space(&self, number: u64, space: Space) {
        let mut short = self.short.lock();
        match space {
            Space::Enough => drop(short.remove(&number)),
            Space::Low | Space::Out => drop(short.insert(number, space)),
        }
    }

    /// Returns the managers whose disks are nearly full, including this one.
    pub(crate) fn short_of_room(&self) -> BTreeSet<u64> {
        let mut short = BTreeSet::from_iter(self.short.lock().keys().copied());
        if self.room.space() != Space::Enough {
            short.insert(self.number);
        }
        short
    }

    /// Returns the other managers that refuse entries for lack of space.
    pub(crate) fn out_of_room(&self) -> BTreeSet<u64> {
        self.short
            .lock()
            .iter()
            .filter(|(_, space)| **space == Space::Out)
            .map(|(number, _)| *number)
            .collect()
    }

    pub(crate) fn refusals(&self) -> BTreeMap<u64, Refusal> {
        self.refusals.lock().clone()
    }

    pub(crate) fn condemned(&self) -> watch::Receiver<Option<Refusal>> {
        self.condemned.subscribe()
    }

    pub(crate) fn remembered(&self) -> BTreeMap<u64, Known> {
        self.fence.lock().all().clone()
    }

    pub(crate) fn fence(&self) -> Fence {
        self.fence.lock().clone()
    }

    pub(crate) fn set_membership(&self, membership: Arc<StoredMembership>) {
        *self.membership.lock() = membership;
    }

    /// Returns whether this store may stand for election: the membership must have its incarnation,
    /// not an earlier store's with the same number, and it must not be excluded.
    pub(crate) fn may_stand(&self) -> bool {
        let named = self.expected(self.number) == Some(self.boot.incarnation);
        named && self.condemned.borrow().is_none()
    }

    /// Returns the entry of the membership, if that has this store. Until then a new store replays
    /// the memberships of the past.
    fn member_at(&self) -> Option<LogId> {
        let membership = self.membership.lock().clone();
        let own = membership.get_node(&self.number)?;
        membership.log_id().filter(|_| own.incarnation == self.boot.incarnation)
    }

    /// Returns the incarnation that the membership has for a manager.
    fn expected(&self, number: u64) -> Option<Incarnation> {
        let membership = self.membership.lock().clone();
        membership.get_node(&number).map(|record| record.incarnation)
    }

    /// Returns the current address of a manager, which may have changed since the connection was
    /// created.
    pub(crate) fn address(&self, number: u64) -> Option<String> {
        let membership = self.membership.lock().clone();
        membership.get_node(&number).map(|record| record.address.clone())
    }

    /// Compares this store with what a peer expects and remembers of it.
    fn check_self(&self, expected: Incarnation, told: Option<&Known>) -> Result<(), Refusal> {
        let own = self.shown();
        let number = self.number;
        let verdict = if expected != own.boot.incarnation {
            let shown = own.boot.incarnation;
            Err(Refusal::IncarnationChanged { number, expected, shown })
        } else {
            // The peer's memory of an earlier store with this number does not matter.
            match told.filter(|told| told.boot.incarnation == own.boot.incarnation) {
                Some(told) => compare(number, told, &own),
                None => Ok(()),
            }
        };
        if let Err(refusal) = &verdict {
            self.condemn(refusal);
        }
        verdict
    }

    fn hear(&self, remembered: &BTreeMap<u64, Known>) {
        let membership = self.membership.lock().clone();
        let mut fence = self.fence.lock();
        for (number, told) in remembered.iter().filter(|(number, _)| **number != self.number) {
            let expected = membership.get_node(number).map(|record| record.incarnation);
            fence.hear(*number, *told, expected);
        }
    }

    fn note_refusal(&self, number: u64, refusal: &Refusal) {
        // This refusal alternates with successful messages, and the manager with the full disk logs
        // it itself.
        if matches!(refusal, Refusal::NoRoom { .. }) {
            return;
        }
        let mut refusals = self.refusals.lock();
        if refusals.get(&number) == Some(refusal) {
            return;
        }
        tracing::warn!(peer = number, refusal = %refusal, "Raft message refused");
        if refusals.len() < super::fence::MAX_REMEMBERED || refusals.contains_key(&number) {
            refusals.insert(number, refusal.clone());
        }
    }

    /// Lets this store take part again after an outdated manager had expected the previous store
    /// with this number: the node was demoted and promoted, and a manager now expects this store.
    fn readmit(&self) {
        self.condemned.send_if_modified(|condemned| {
            let replaced = matches!(condemned, Some(Refusal::IncarnationChanged { .. }));
            if replaced {
                *condemned = None;
            }
            replaced
        });
    }

    fn condemn(&self, refusal: &Refusal) {
        // An outdated peer may still expect the previous store with this number; the log that this
        // store has received is authoritative.
        let vouched = self.expected(self.number) == Some(self.boot.incarnation);
        if vouched && matches!(refusal, Refusal::IncarnationChanged { .. }) {
            return;
        }
        self.condemned.send_if_modified(|condemned| {
            // A recovery makes every other reason obsolete.
            let superseded = |refusal: &Refusal| matches!(refusal, Refusal::Superseded { .. });
            if condemned.as_ref().is_some_and(|old| superseded(old) || !superseded(refusal)) {
                return false;
            }
            tracing::error!(refusal = %refusal, "this store is excluded from the cluster");
            *condemned = Some(refusal.clone());
            true
        });
    }
}
