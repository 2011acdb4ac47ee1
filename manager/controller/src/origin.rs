//! Where the specs of a change come from.

use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The caller has written the specs, together with those of the services with these names.
    Written(BTreeSet<String>),
    /// The specs are restored by a rollback, so the caller has not reviewed them.
    History,
}

impl Default for Origin {
    fn default() -> Self {
        Self::Written(BTreeSet::new())
    }
}
