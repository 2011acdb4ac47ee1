//! IDs of recently changed objects, so that comparing two states takes time in proportion to what
//! has changed between them.

use std::collections::BTreeSet;

use rpds::ListSync;

/// Number of changes in a generation. The journal keeps the current and the previous one.
const GENERATION: usize = 4_096;

/// Changed IDs, newest first. Copies share their common past.
#[derive(Clone, Debug)]
pub(super) struct Journal<Id> {
    current: ListSync<Id>,
    previous: ListSync<Id>,
}

impl<Id> Default for Journal<Id> {
    fn default() -> Self {
        Self { current: ListSync::new_sync(), previous: ListSync::new_sync() }
    }
}

/// Equal states may have different histories, for example after a snapshot.
impl<Id> PartialEq for Journal<Id> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<Id: Copy + Ord> Journal<Id> {
    pub(super) fn record(&mut self, id: Id) {
        if self.current.len() == GENERATION {
            self.previous = std::mem::replace(&mut self.current, ListSync::new_sync());
        }
        self.current.push_front_mut(id);
    }

    /// Returns the IDs recorded since `earlier`, or `None` if that is not a recent ancestor.
    pub(super) fn since(&self, earlier: &Self) -> Option<BTreeSet<Id>> {
        let last = earlier.current.first()?;
        let entries = || self.current.iter().chain(&self.previous);
        // Entries are shared, so their address identifies a change.
        let count = entries().position(|entry| std::ptr::eq(entry, last))?;
        Some(entries().take(count).copied().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_ancestors_are_known() {
        let mut first = Journal::default();
        first.record(0);
        let (mut later, mut sibling) = (first.clone(), first.clone());
        assert_eq!(later.since(&first), Some(BTreeSet::new()));
        sibling.record(1);
        (1..2 * GENERATION).for_each(|id| later.record(id));
        assert_eq!(later.since(&first), Some((1..2 * GENERATION).collect()));
        assert_eq!(later.since(&sibling), None);
        assert_eq!(first.since(&later), None);
        later.record(0);
        assert_eq!(later.since(&first), None);
    }
}
