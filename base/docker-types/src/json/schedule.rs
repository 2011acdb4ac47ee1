//! The schedule and the runs of a job, which Docker does not have.

use weft_proto::{
    facts::service::local_time,
    v1::{self, JobRunState},
};

use crate::{objects, protobuf::ProtoTimestamp, text::time::rfc3339};

objects! {
    pub struct Schedule: Read {
        "Cron" cron: String,
        "TimeZone" time_zone: String,
    }

    pub struct Runs {
        "Next" next: String,
        "Last" last: String,
        "LastState" last_state: String,
        "Skipped" skipped: String,
        "SkipReason" skip_reason: String,
    }
}

impl Schedule {
    pub(crate) fn new(v1::Schedule { cron, time_zone }: v1::Schedule) -> Self {
        Self { cron, time_zone }
    }
}

impl Runs {
    pub(crate) fn new(runs: &v1::JobRuns) -> Self {
        Self::with(runs, |time| rfc3339(Some(time)))
    }

    /// Returns the runs with times for people, in the zone of the schedule.
    pub fn local(job: &v1::Service) -> Option<Self> {
        let spec = job.spec.as_ref()?;
        Some(Self::with(job.runs.as_ref()?, |time| local_time(spec, time)))
    }

    /// Returns the start and the state of the last run.
    pub fn last_text(&self) -> String {
        match self.last.is_empty() {
            true => "never".to_owned(),
            false => format!("{} ({})", self.last, self.last_state),
        }
    }

    /// Returns the skipped time and the reason.
    pub fn skipped_text(&self) -> Option<String> {
        (!self.skipped.is_empty()).then(|| format!("{}: {}", self.skipped, self.skip_reason))
    }

    fn with(runs: &v1::JobRuns, format: impl Fn(&ProtoTimestamp) -> String) -> Self {
        let [next, last, skipped] = [runs.next_at, runs.last_at, runs.skipped_at]
            .map(|time| time.as_ref().map(&format).unwrap_or_default());
        let state = match runs.last_state() {
            JobRunState::Unspecified => "",
            JobRunState::Active => "active",
            JobRunState::Complete => "complete",
            JobRunState::Failed => "failed",
        };
        Self {
            next,
            last,
            last_state: state.into(),
            skipped,
            skip_reason: runs.skip_reason.clone(),
        }
    }
}
