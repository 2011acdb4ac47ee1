//! The newest entries of the log, decoded. Each is read for every follower and for the state machine
//! soon after it was written, which then needs neither a blocking thread nor decryption.

use std::collections::VecDeque;

use crate::types::Entry;

/// Maximum size of the entries, less than one replication message may have.
const BYTES_MAX: usize = super::REPLICATION_READ_BYTES / 2;
/// Maximum size of one entry. Large entries take long to apply; reading them from the log lets other
/// tasks run in between.
const ENTRY_MAX: usize = BYTES_MAX / 4;

/// Consecutive entries with their stored sizes.
#[derive(Debug, Default)]
pub(super) struct Tail {
    entries: VecDeque<(Entry, usize)>,
    bytes: usize,
}

impl Tail {
    pub(super) fn push(&mut self, entry: Entry, bytes: usize) {
        if self.entries.back().is_some_and(|(last, _)| last.log_id.index + 1 != entry.log_id.index)
        {
            *self = Self::default();
        }
        if bytes > ENTRY_MAX {
            return;
        }
        self.entries.push_back((entry, bytes));
        self.bytes += bytes;
        while self.bytes > BYTES_MAX
            && let Some((_, bytes)) = self.entries.pop_front()
        {
            self.bytes -= bytes;
        }
    }

    /// Returns the entries from `from` to before `to`, if all of them are here.
    pub(super) fn read(&self, from: u64, to: u64) -> Option<Vec<Entry>> {
        let first = self.entries.front()?.0.log_id.index;
        let position = |index: u64| usize::try_from(index.checked_sub(first)?).ok();
        let (from, to) = (position(from)?, position(to)?);
        (from <= to && to <= self.entries.len())
            .then(|| self.entries.range(from..to).map(|(entry, _)| entry.clone()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Payload, log_id};

    #[test]
    fn only_complete_ranges_of_recent_entries_are_returned() {
        let entry = |index| Entry { log_id: log_id(1, index), payload: Payload::Blank };
        let mut tail = Tail::default();
        (1..=5).for_each(|index| tail.push(entry(index), ENTRY_MAX));
        tail.push(entry(6), ENTRY_MAX + 1);
        assert_eq!(tail.read(2, 4), Some(vec![entry(2), entry(3)]));
        assert_eq!((tail.read(1, 4), tail.read(2, 7)), (None, None));
        tail.push(entry(9), 1);
        assert_eq!((tail.read(3, 4), tail.read(9, 10)), (None, Some(vec![entry(9)])));
    }
}
