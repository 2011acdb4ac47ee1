//! The cluster as all parts of the worker see it: the assignments, the status of the session, and a
//! client of the managers. [`agent`](crate::agent) keeps them up to date.

mod leader;
mod status;

use std::sync::Arc;

use weft_model::Assignments;
use weft_overlay::Completeness;

pub use leader::{Leader, LeaderRequest};
pub use status::SessionStatus;

pub type Assigned = (Source, Arc<Assignments>);

/// Origin of the assignments, which determines how complete they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// No assignments, though the node may be in a cluster.
    None,
    /// No assignments, because the node is not in a cluster. Objects of clusters are removed.
    Alone,
    /// Loaded from disk. Objects that are not assigned are kept.
    Cached,
    /// Received from a manager since the start. Objects that are not assigned are removed.
    Managers,
}

impl Source {
    /// Whether objects that are not assigned are removed.
    pub(crate) fn completeness(self) -> Completeness {
        match self {
            Self::None | Self::Cached => Completeness::Partial,
            Self::Alone | Self::Managers => Completeness::Complete,
        }
    }
}
