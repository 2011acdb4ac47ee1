//! Conversion of schedules and the runs of jobs.

use weft_model::{
    Service,
    object::{JobResult, JobRuns},
    spec::Schedule,
};

use super::value::timestamp;
use crate::v1::{self, JobRunState};

pub(super) fn spec(Schedule { cron, time_zone }: Schedule) -> v1::Schedule {
    v1::Schedule { cron, time_zone }
}

pub fn spec_of(v1::Schedule { cron, time_zone }: &v1::Schedule) -> Schedule {
    Schedule::new(cron, time_zone)
}

pub(super) fn runs(job: &Service) -> Option<v1::JobRuns> {
    let JobRuns { last, skipped, handled: _ } = job.runs?;
    let state = last.map(|run| match run.result {
        None => JobRunState::Active,
        Some(JobResult::Complete) => JobRunState::Complete,
        Some(JobResult::Failed) => JobRunState::Failed,
    });
    Some(v1::JobRuns {
        next_at: job
            .next_run()
            .filter(|_| !job.stopped && job.spec.mode.replicas() != Some(0))
            .map(timestamp),
        last_at: last.map(|run| timestamp(run.started)),
        last_state: state.unwrap_or_default().into(),
        skipped_at: skipped.map(|(time, _)| timestamp(time)),
        skip_reason: skipped.map_or("", |(_, reason)| reason.text()).to_owned(),
    })
}
