//! The runs of a scheduled job.

use serde::{Deserialize, Serialize};

use crate::time::Time;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRuns {
    /// The times of the schedule up to this one have been run or skipped, or precede the schedule.
    pub handled: Time,
    /// The run whose tasks have the service's `spec_version`.
    pub last: Option<JobRun>,
    /// The last time that was skipped since that run began.
    pub skipped: Option<(Time, SkipReason)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRun {
    pub started: Time,
    /// `None` until the run has ended.
    pub result: Option<JobResult>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobResult {
    Complete,
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SkipReason {
    Busy,
    Late,
    NoReplicas,
}

impl SkipReason {
    pub fn text(self) -> &'static str {
        match self {
            Self::Busy => "the run before had not ended",
            Self::Late => {
                "the cluster had no leader for over an hour, its clock jumped, or a migration had not ended"
            }
            Self::NoReplicas => "the job was scaled to 0",
        }
    }
}
