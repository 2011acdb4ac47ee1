//! The state of a node.

use crate::v1;

/// Returns the state in Docker's terms.
pub fn state(state: v1::NodeState) -> &'static str {
    match state {
        v1::NodeState::Unspecified | v1::NodeState::Unknown => "unknown",
        v1::NodeState::Ready => "ready",
        // Missed heartbeats, but not down yet.
        v1::NodeState::Silent => "disconnected",
        v1::NodeState::Down => "down",
    }
}
