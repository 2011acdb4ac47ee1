//! The ends of faults and the nodes' reports about them, in each manager's memory.
//!
//! A fault may cut this manager off from the leader, or leave no leader at all, and must still be
//! renewed and removed. Managers therefore tell each other of new ends directly, and each node asks
//! all of them. An end travels as the time left, and the one with the highest serial number counts.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::{sync::watch, time::Instant};
use weft_model::{
    NodeId, State, Time,
    fault::{FAULTS_MAX, FaultId, REMOVED},
};
use weft_proto::{
    convert::value,
    v1::{FaultCounters, FaultEnd, FaultReport},
};

/// Time for which the end of a removed fault is kept, for retries of the removal.
const KEPT: Duration = Duration::from_secs(600);
/// Age up to which a report is current. Nodes send one every second.
const CURRENT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
pub(crate) struct End {
    pub(crate) serial: u64,
    pub(crate) at: Instant,
    /// Time at which this manager learned of it.
    pub(crate) known: Instant,
}

impl End {
    pub(crate) fn after(serial: u64, left: Duration) -> Self {
        let now = Instant::now();
        Self { serial, at: now + left, known: now }
    }

    pub(crate) fn removed() -> Self {
        Self::after(REMOVED, Duration::ZERO)
    }

    pub(crate) fn left(&self) -> Duration {
        self.at.duration_since(Instant::now())
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.left().is_zero()
    }

    pub(crate) fn to_wire(self, id: FaultId) -> FaultEnd {
        FaultEnd { fault: id.0, serial: self.serial, time_left: Some(value::duration(self.left())) }
    }
}

/// The last report of a node about one fault.
#[derive(Clone, Debug)]
pub(crate) struct Heard {
    pub(crate) report: FaultReport,
    /// The round that the node had seen.
    pub(crate) round: u64,
    pub(crate) is_current: bool,
}

#[derive(Debug, Default)]
pub(crate) struct FaultBoard {
    notes: Mutex<Notes>,
    /// Grows to make the nodes fetch the ends and report again.
    round: watch::Sender<u64>,
    reported: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Notes {
    /// Ends, with the ID of the request that has set each.
    ends: BTreeMap<FaultId, (End, String)>,
    reports: BTreeMap<NodeId, (Instant, u64, Vec<FaultReport>)>,
    /// The last counters of each node, also of those whose tasks have gone.
    counters: BTreeMap<FaultId, BTreeMap<NodeId, FaultCounters>>,
}

impl FaultBoard {
    /// Returns the end of a fault, or `None` if it has not begun. `now` is on this manager's clock.
    pub(crate) fn end(&self, state: &State, id: FaultId, now: Time) -> Option<End> {
        if state.has_removed_fault(id) {
            return Some(End::removed());
        }
        let mut notes = self.notes();
        let known = notes.ends.get(&id).map(|(end, _)| *end);
        let missed = state.fault(id).filter(|it| it.serial > known.map_or(0, |end| end.serial));
        let Some(fault) = missed else { return known };
        // The state's time is a lower bound for the leader's, even if this clock is slow.
        let end = End::after(fault.serial, fault.ends.since(now.max(state.now())));
        notes.ends.insert(id, (end, String::new()));
        Some(end)
    }

    /// Stores the ends that are newer than the known ones, and tells the nodes.
    pub(crate) fn set(&self, ends: &[(FaultId, End)], request: &str) {
        let mut notes = self.notes();
        notes.ends.retain(|_, (end, _)| end.at.elapsed() < KEPT);
        for (id, end) in ends {
            if notes.ends.get(id).is_none_or(|(known, _)| known.serial < end.serial) {
                notes.ends.insert(*id, (*end, request.to_owned()));
            }
        }
        drop(notes);
        self.next_round();
    }

    /// Returns the faults that an earlier request with this ID has removed.
    pub(crate) fn removed_by(&self, request: &str) -> Vec<FaultId> {
        let notes = self.notes();
        let removed = notes.ends.iter().filter(|(_, (end, _))| end.serial == REMOVED);
        removed.filter(|(_, (_, by))| !by.is_empty() && by == request).map(|(id, _)| *id).collect()
    }

    /// Replaces the reports of a node.
    pub(crate) fn record(
        &self,
        state: &State,
        node: NodeId,
        round: u64,
        mut reports: Vec<FaultReport>,
    ) {
        // A node that was cut off may still have faults that were removed since.
        reports.truncate(2 * FAULTS_MAX);
        let mut notes = self.notes();
        for report in &reports {
            let counters = notes.counters.entry(FaultId(report.fault)).or_default();
            counters.extend(report.counters.map(|counted| (node, counted)));
        }
        notes.counters.retain(|id, _| state.fault(*id).is_some());
        match reports.is_empty() {
            true => notes.reports.remove(&node),
            false => notes.reports.insert(node, (Instant::now(), round, reports)),
        };
        drop(notes);
        self.reported.send_replace(());
    }

    /// Returns the last reports about a fault.
    pub(crate) fn heard(&self, id: FaultId) -> BTreeMap<NodeId, Heard> {
        let notes = self.notes();
        let heard = notes.reports.iter().filter_map(|(node, (at, round, reports))| {
            let report = reports.iter().find(|report| report.fault == id.0)?.clone();
            Some((*node, Heard { report, round: *round, is_current: at.elapsed() < CURRENT }))
        });
        heard.collect()
    }

    /// Returns the sum of the counters of all nodes.
    pub(crate) fn counters(&self, id: FaultId) -> FaultCounters {
        let notes = self.notes();
        let all = notes.counters.get(&id).into_iter().flat_map(BTreeMap::values);
        all.fold(FaultCounters::default(), |sum, it| FaultCounters {
            delayed: sum.delayed.saturating_add(it.delayed),
            dropped: sum.dropped.saturating_add(it.dropped),
            overflowed: sum.overflowed.saturating_add(it.overflowed),
        })
    }

    /// Asks the nodes to report again, and returns the round that their reports will name.
    pub(crate) fn next_round(&self) -> u64 {
        self.round.send_modify(|round| *round += 1);
        *self.round.borrow()
    }

    pub(crate) fn rounds(&self) -> watch::Receiver<u64> {
        self.round.subscribe()
    }

    /// Waits until the reports fulfil a condition, at most for `patience`.
    pub(crate) async fn wait(&self, patience: Duration, mut is_done: impl FnMut() -> bool) {
        let mut reported = self.reported.subscribe();
        let done = async { while !is_done() && reported.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(patience, done).await;
    }

    fn notes(&self) -> MutexGuard<'_, Notes> {
        // Each change is a single insertion or removal.
        self.notes.lock()
    }
}
