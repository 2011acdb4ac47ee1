//! Settings for rolling updates and rollbacks.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Field, Invalid};
use crate::schema::is_default;

const DELAY_MAX: Duration = Duration::from_secs(24 * 3600);

/// Order of stopping and starting when a task is replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateOrder {
    /// Stop the old task before starting the new one.
    #[default]
    StopFirst,
    /// Start the new task before stopping the old one.
    StartFirst,
}

/// Action when a task fails during an update.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureAction {
    #[default]
    Pause,
    Continue,
    /// Restore the previous spec.
    Rollback,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateConfig {
    /// Number of tasks replaced at once; 0: all.
    pub parallelism: u32,
    /// Delay from the start of one batch to the next.
    pub delay: Duration,
    pub order: UpdateOrder,
    pub failure_action: FailureAction,
    /// Whether the user has chosen `Pause`, which is also the default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pause_is_stated: bool,
    /// Time after the start of a task in which its failure counts; `None`: until the update ends.
    #[serde(default, skip_serializing_if = "is_default")]
    pub monitor: Option<Duration>,
    /// Share of the slots that may fail, in parts per million.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_failures_ppm: u32,
}

impl Default for UpdateConfig {
    fn default() -> Self {
        Self {
            parallelism: 1,
            delay: Duration::ZERO,
            order: UpdateOrder::StopFirst,
            failure_action: FailureAction::Pause,
            pause_is_stated: false,
            monitor: None,
            max_failures_ppm: 0,
        }
    }
}

impl UpdateConfig {
    /// The value of `max_failures_ppm` that stands for all slots.
    pub const ALL_SLOTS: u32 = 1_000_000;
    /// Default time to watch a new task, as in Docker.
    pub const MONITOR: Duration = Duration::from_secs(5);

    /// Returns whether the user has chosen another failure action than a rollback.
    pub fn declines_rollback(&self) -> bool {
        self.pause_is_stated || self.failure_action == FailureAction::Continue
    }

    /// Returns whether the update goes on although `failed` of `slots` slots have failed.
    pub fn tolerates(&self, failed: usize, slots: usize) -> bool {
        self.failure_action == FailureAction::Continue
            || failed as u64 * u64::from(Self::ALL_SLOTS)
                <= slots as u64 * u64::from(self.max_failures_ppm)
    }

    /// Returns how long a task of the first batch must run before further tasks are replaced.
    pub fn first_watch(&self) -> Duration {
        match self.failure_action {
            FailureAction::Continue => Duration::ZERO,
            FailureAction::Pause | FailureAction::Rollback => self.monitor.unwrap_or(Self::MONITOR),
        }
    }

    /// Returns how long the last new task is watched before the update is complete. By then there is
    /// nothing left to pause, so by default only a possible rollback is worth the wait.
    pub fn final_watch(&self) -> Duration {
        let rolls_back = self.failure_action == FailureAction::Rollback;
        self.monitor.unwrap_or(if rolls_back { Self::MONITOR } else { Duration::ZERO })
    }

    pub(super) fn check(&self, delay: Field, monitor: Field) -> Result<(), Invalid> {
        check_delay(delay, self.delay)?;
        check_delay(monitor, self.monitor.unwrap_or_default())
    }
}

pub(super) fn check_delay(field: Field, delay: Duration) -> Result<(), Invalid> {
    if delay > DELAY_MAX {
        return Err(Invalid::new(field, format!("{} s", delay.as_secs()), "at most 24h"));
    }
    Ok(())
}
