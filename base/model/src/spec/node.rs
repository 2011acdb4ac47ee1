//! Operator settings of a node.

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

use serde::{Deserialize, Serialize};

use super::{Field, Invalid};
use crate::schema::is_default;

/// Limits of [`NodeSpec::down_after`]. A node is silent after 3 s, and may need 2 s more to
/// reconnect.
const DOWN_AFTER_LIMITS: RangeInclusive<Duration> =
    Duration::from_secs(5)..=Duration::from_secs(86_400);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Runs tasks.
    #[default]
    Worker,
    /// Runs tasks and is a member of the Raft group.
    Manager,
}

impl Role {
    /// Returns "worker" or "manager".
    pub fn word(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Manager => "manager",
        }
    }
}

/// Whether a node accepts tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Availability {
    /// Accepts new tasks.
    #[default]
    Active,
    /// Keeps its tasks, but accepts no new ones.
    Pause,
    /// The node's tasks are replaced on other nodes.
    Drain,
}

impl Availability {
    /// Returns "active", "pause" or "drain".
    pub fn word(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Pause => "pause",
            Self::Drain => "drain",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSpec {
    pub role: Role,
    pub availability: Availability,
    /// Labels for placement constraints.
    pub labels: BTreeMap<String, String>,
    /// Time without a heartbeat after which the node is down; `None`: that of the cluster.
    #[serde(default, skip_serializing_if = "is_default")]
    pub down_after: Option<Duration>,
    /// Whether the node relays packets between closed nodes; `None`: while it is a manager.
    #[serde(default, skip_serializing_if = "is_default")]
    pub relay: Option<bool>,
}

impl NodeSpec {
    /// Default of [`Self::down_after`].
    pub const DOWN_AFTER: Duration = Duration::from_secs(8);

    /// Returns whether the node is expected to drop out and return. The connections to its tasks
    /// then wait for it until it is down.
    pub fn may_drop_out(&self) -> bool {
        self.down_after.is_some_and(|time| time > Self::DOWN_AFTER)
    }

    /// Validates [`Self::down_after`].
    pub fn check_down_after(&self) -> Result<(), Invalid> {
        let Some(time) = self.down_after.filter(|time| !DOWN_AFTER_LIMITS.contains(time)) else {
            return Ok(());
        };
        Err(Invalid::new(Field::DownAfter, format!("{time:?}"), "must be from 5s to 24h")
            .hint("--down-after default restores the time of the cluster"))
    }
}
