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
    /// Number of all changes, also of those that are forgotten.
    count: usize,
}

impl<Id> Default for Journal<Id> {
    fn default() -> Self {
        Self { current: ListSync::new_sync(), previous: ListSync::new_sync(), count: 0 }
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
        self.count += 1;
    }

    /// Returns the IDs that only one of two journals has recorded, or `None` if neither is a recent
    /// ancestor of the other.
    pub(super) fn between(&self, other: &Self) -> Option<BTreeSet<Id>> {
        if self.count < other.count {
            return other.between(self);
        }
        let distance = self.count - other.count;
        let entries = || self.current.iter().chain(&self.previous);
        // Entries are shared, so their address identifies a change.
        let is_ancestor = std::ptr::eq(other.current.first()?, entries().nth(distance)?);
        is_ancestor.then(|| entries().take(distance).copied().collect())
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
        assert_eq!(later.between(&first), Some(BTreeSet::new()));
        sibling.record(1);
        (1..2 * GENERATION).for_each(|id| later.record(id));
        assert_eq!(later.between(&first), Some((1..2 * GENERATION).collect()));
        assert_eq!(later.between(&sibling), None);
        assert_eq!(first.between(&later), later.between(&first));
        later.record(0);
        assert_eq!(later.between(&first), None);
    }
}
