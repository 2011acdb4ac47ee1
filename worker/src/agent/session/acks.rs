//! Tracking of which assignments of a session are saved and acknowledged.
//!
//! Managers rely on acknowledgements, for example to delete keys that no node needs. Assignments
//! that a power failure could revert are therefore not acknowledged, even if they are in effect.

use weft_model::Assignments;

use crate::agent::cache::Cache;

/// State of one session.
#[derive(Debug, Default)]
pub(super) struct AckTracker {
    /// Revision on disk; 0 before the first assignments.
    kept: u64,
    /// Whether the current assignments could not be saved.
    unsaved: bool,
    acknowledged: u64,
}

impl AckTracker {
    pub(super) fn save(&mut self, cache: &Cache, assignments: &Assignments) {
        match cache.save(assignments) {
            Ok(()) => {
                if self.unsaved {
                    tracing::info!(
                        revision = assignments.revision,
                        "saved the assignments after earlier failures"
                    );
                }
                (self.kept, self.unsaved) = (assignments.revision, false);
            }
            Err(error) => {
                if !self.unsaved {
                    let source = std::error::Error::source(&error);
                    tracing::error!(%error, ?source, "failed to save the assignments, which are therefore not acknowledged");
                }
                self.unsaved = true;
            }
        }
    }

    /// Whether the current assignments are not saved.
    pub(super) fn has_unsaved(&self) -> bool {
        self.unsaved
    }

    /// Returns the revision to acknowledge when the kernel has applied revision `applied`, if it is
    /// a new one.
    pub(super) fn next_ack(&mut self, applied: u64) -> Option<u64> {
        let done = applied.min(self.kept);
        let news = done > self.acknowledged;
        self.acknowledged = self.acknowledged.max(done);
        news.then_some(done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(revision: u64) -> Assignments {
        Assignments { revision, ..Assignments::default() }
    }

    #[test]
    fn unsaved_assignments_are_not_acknowledged() {
        let directory = tempfile::tempdir().unwrap();
        let cache = Cache::new(directory.path(), weft_identity::Cipher::default());
        let mut acks = AckTracker::default();
        assert_eq!(acks.next_ack(5), None, "no assignments yet");
        acks.save(&cache, &set(7));
        assert_eq!(acks.next_ack(5), Some(5));
        assert_eq!(acks.next_ack(5), None, "already acknowledged");
        // The temporary file cannot be created, because a directory has its name.
        let next = directory.path().join("assignments.new");
        std::fs::create_dir(&next).unwrap();
        acks.save(&cache, &set(8));
        assert!(acks.has_unsaved());
        assert_eq!(acks.next_ack(8), Some(7), "only up to the saved revision");
        assert_eq!(cache.load(), Some(set(7)));
        std::fs::remove_dir(&next).unwrap();
        acks.save(&cache, &set(8));
        assert!(!acks.has_unsaved());
        assert_eq!(cache.load(), Some(set(8)));
        assert_eq!(acks.next_ack(8), Some(8));
    }
}
