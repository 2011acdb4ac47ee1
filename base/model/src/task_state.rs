//! States of a task, which only move forward.

use std::fmt;

use serde::{Deserialize, Serialize};

/// State of a task, ordered by progress. A task never goes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TaskState {
    /// Created by the orchestrator; has no addresses yet.
    New,
    /// Has its addresses; waits for a node.
    Pending,
    /// Assigned to a node, which does not know about it yet.
    Assigned,
    /// Accepted by the node.
    Accepted,
    /// The node creates its network namespace and interfaces.
    Preparing,
    /// The node starts the container.
    Starting,
    Running,
    /// Exited with code 0.
    Complete,
    /// Stopped on request.
    Shutdown,
    /// Exited with another code, or could not be started.
    Failed,
    /// Rejected by the node.
    Rejected,
    /// The node was removed by force.
    Orphaned,
}

impl TaskState {
    pub fn is_final(self) -> bool {
        self > Self::Running
    }

    /// Returns the name in tables and JSON, as in Docker.
    pub fn word(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Pending => "pending",
            Self::Assigned => "assigned",
            Self::Accepted => "accepted",
            Self::Preparing => "preparing",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Shutdown => "shutdown",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::Orphaned => "orphaned",
        }
    }
}

impl fmt::Display for TaskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// Desired state of a task, which only moves forward, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Desired {
    /// Run.
    Running,
    /// End, and stay in the history.
    Shutdown,
    /// End, and be deleted.
    Remove,
}
