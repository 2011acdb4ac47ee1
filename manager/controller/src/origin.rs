//! Where the specs of a change come from.

use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The caller has written them, together with those of the services with these names.
    Written(BTreeSet<String>),
    /// They are earlier ones, which the caller has not looked at.
    History,
}

impl Default for Origin {
    fn default() -> Self {
        Self::Written(BTreeSet::new())
    }
}
