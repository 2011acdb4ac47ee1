//! Counters of all sandboxes of a server, and the latency of upstream servers. Counts of removed
//! sandboxes are kept.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::codec::Rcode;

/// Upper bounds of the latency histogram's buckets; one more bucket has all longer waits.
pub const WAITS: [Duration; 8] = [
    Duration::from_millis(1),
    Duration::from_millis(5),
    Duration::from_millis(20),
    Duration::from_millis(50),
    Duration::from_millis(200),
    Duration::from_millis(1000),
    Duration::from_millis(4000),
    Duration::from_millis(12_000),
];
/// Number of buckets.
const CLASSES: usize = WAITS.len() + 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The cluster's own names; includes refused queries.
    Own,
    /// The cache of upstream answers.
    Kept,
    /// An upstream server, or a failure because none answered.
    Upstream,
}

impl Origin {
    pub const ALL: [Self; 3] = [Self::Own, Self::Kept, Self::Upstream];
}

/// Result of an answer, in the categories that are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The name exists, with or without records of this type.
    NoError,
    /// The name does not exist.
    NxDomain,
    /// The answer is not available now.
    ServFail,
    /// The query is not allowed, or there are too many.
    Refused,
    Other,
}

impl Outcome {
    pub const ALL: [Self; 5] =
        [Self::NoError, Self::NxDomain, Self::ServFail, Self::Refused, Self::Other];

    /// Returns the outcome of a reply in wire form (RFC 1035, section 4.1.1: the low half of the
    /// fourth byte).
    fn of(reply: &[u8]) -> Self {
        match reply.get(3).map(|byte| byte & 0x0f) {
            Some(code) if code == Rcode::NoError as u8 => Self::NoError,
            Some(code) if code == Rcode::NxDomain as u8 => Self::NxDomain,
            Some(code) if code == Rcode::ServFail as u8 => Self::ServFail,
            Some(code) if code == Rcode::Refused as u8 => Self::Refused,
            Some(_) | None => Self::Other,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Counts {
    answers: [[AtomicU64; Outcome::ALL.len()]; Origin::ALL.len()],
    unanswered: AtomicU64,
    overflows: AtomicU64,
    waits: [AtomicU64; CLASSES],
    /// Sum of the waits, in nanoseconds.
    waited: AtomicU64,
}

/// Counters since the server's start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    answers: [[u64; Outcome::ALL.len()]; Origin::ALL.len()],
    /// Messages that were not queries, and got no answer.
    pub unanswered: u64,
    /// Queries that were refused because too many of their sandbox were waiting.
    pub overflows: u64,
    /// Waits for upstream servers by bucket; see [`WAITS`].
    pub waits: [u64; CLASSES],
    pub waited: Duration,
}

impl Totals {
    pub fn answers(&self, origin: Origin, outcome: Outcome) -> u64 {
        self.answers[origin as usize][outcome as usize]
    }
}

impl Counts {
    pub(crate) fn answered(&self, origin: Origin, reply: &[u8]) {
        let counter = &self.answers[origin as usize][Outcome::of(reply) as usize];
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn overflowed(&self) {
        self.overflows.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn unanswered(&self) {
        self.unanswered.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn waited(&self, time: Duration) {
        let class = WAITS.iter().position(|end| time <= *end).unwrap_or(WAITS.len());
        self.waits[class].fetch_add(1, Ordering::Relaxed);
        let nanoseconds = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.waited.fetch_add(nanoseconds, Ordering::Relaxed);
    }

    pub(crate) fn read(&self) -> Totals {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Totals {
            answers: self.answers.each_ref().map(|row| row.each_ref().map(read)),
            unanswered: read(&self.unanswered),
            overflows: read(&self.overflows),
            waits: self.waits.each_ref().map(read),
            waited: Duration::from_nanos(read(&self.waited)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_read_from_their_categories() {
        let counts = Counts::default();
        counts.answered(Origin::Own, &[0, 0, 0x81, 0x80]);
        counts.answered(Origin::Upstream, &[0, 0, 0x81, 0x83]);
        counts.answered(Origin::Kept, &[]);
        counts.unanswered();
        counts.waited(Duration::from_millis(1));
        counts.waited(Duration::from_secs(60));
        let totals = counts.read();
        assert_eq!(totals.answers(Origin::Own, Outcome::NoError), 1);
        assert_eq!(totals.answers(Origin::Upstream, Outcome::NxDomain), 1);
        assert_eq!(totals.answers(Origin::Kept, Outcome::Other), 1);
        let all = Origin::ALL.into_iter().flat_map(|origin| Outcome::ALL.map(|o| (origin, o)));
        assert_eq!(all.map(|(origin, outcome)| totals.answers(origin, outcome)).sum::<u64>(), 3);
        assert_eq!((totals.waits[0], totals.waits[CLASSES - 1], totals.unanswered), (1, 1, 1));
        assert_eq!(totals.waited, Duration::from_millis(60_001));
    }
}
