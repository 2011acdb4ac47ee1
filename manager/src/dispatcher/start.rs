//! Identifies one start of a daemon, and the machine on which it runs.

use super::Hello;

/// One start of a node's daemon.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Start {
    /// Random for each start.
    pub(crate) boot: String,
    /// See [`weft_model::object::NodeDescription::machine`].
    pub(crate) machine: String,
}

impl Start {
    pub(super) fn of(hello: &Hello) -> Self {
        Self { boot: hello.boot_id.clone(), machine: hello.description.machine.clone() }
    }

    /// Returns whether `other` may be a start on another machine. A machine may lack an ID.
    pub(super) fn may_be_elsewhere(&self, other: &Self) -> bool {
        are_different(&self.machine, &other.machine).unwrap_or(self.boot != other.boot)
    }
}

/// Returns whether two machine IDs differ, or `None` if one is unknown.
pub(super) fn are_different(one: &str, other: &str) -> Option<bool> {
    (!one.is_empty() && !other.is_empty()).then(|| one != other)
}
