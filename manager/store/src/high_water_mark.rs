//! The durable progress of a store, as a value that never decreases.
//!
//! The length of a log proves nothing, because it can shrink when a new leader removes uncommitted
//! entries. But a term has only one leader, and a follower never removes *that leader's* entries
//! while the term lasts. So on an intact store, the pair of the last voted term and the last index
//! of an entry of that term only grows.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Durable progress of a store, ordered by term, then by index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HighWaterMark {
    /// Term of the last durable vote.
    pub term: u64,
    /// Index of the last durable entry of that term; 0 if there is none.
    pub index: u64,
}

/// The mark of a running store, updated by its log and sent with every message.
#[derive(Debug, Default)]
pub(crate) struct DurableMark(Mutex<HighWaterMark>);

impl DurableMark {
    pub(crate) fn get(&self) -> HighWaterMark {
        *self.0.lock()
    }

    pub(crate) fn voted(&self, term: u64) {
        let mut mark = self.0.lock();
        if term > mark.term {
            *mark = HighWaterMark { term, index: 0 };
        }
    }

    /// Records that the log is durable up to the entry of `term` at `index`.
    pub(crate) fn flushed(&self, term: u64, index: u64) {
        let mut mark = self.0.lock();
        if term == mark.term && index > mark.index {
            mark.index = index;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_mark_never_goes_back(steps in prop::collection::vec((0_u64..6, prop::option::of(0_u64..20)), 0..40)) {
            let mark = DurableMark::default();
            let mut before = mark.get();
            for step in steps {
                match step {
                    (term, None) => mark.voted(term),
                    (term, Some(index)) => mark.flushed(term, index),
                }
                prop_assert!(mark.get() >= before);
                before = mark.get();
            }
        }
    }

    #[test]
    fn entries_of_another_term_do_not_count() {
        let mark = DurableMark::default();
        mark.voted(3);
        mark.flushed(2, 9);
        assert_eq!(mark.get(), HighWaterMark { term: 3, index: 0 });
        mark.flushed(3, 10);
        assert_eq!(mark.get(), HighWaterMark { term: 3, index: 10 });
        mark.voted(4);
        assert_eq!(mark.get(), HighWaterMark { term: 4, index: 0 });
    }
}
