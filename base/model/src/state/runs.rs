//! Runs of jobs. Each has a `spec_version` of its own, by which its tasks are known.

use std::sync::Arc;

use super::{State, expect_version, not_found};
use crate::{
    command::{Applied, UpdateKind},
    id::ServiceId,
    object::{JobResult, JobRun, JobRuns, Service, SkipReason},
    rejected::Rejected,
    spec::ServiceSpec,
    time::Time,
};

impl State {
    pub(super) fn run_job(
        &mut self,
        id: ServiceId,
        due: Option<Time>,
    ) -> Result<Applied, Rejected> {
        let job = self.service(id).ok_or_else(|| not_found("service", id))?;
        if !job.spec.mode.is_job() {
            return Err(Rejected::Forbidden {
                what: format!("service {} cannot be run", job.spec.name),
                why: "it is not a job".to_owned(),
                hint: format!(
                    "to replace its tasks: weft service update --force {}",
                    job.spec.name
                ),
            });
        }
        let (mut spec, now) = (ServiceSpec::clone(&job.spec), self.now);
        self.take_newest_secrets(&mut spec);
        // Contents that have outgrown a container must not end the schedule.
        let fits = self.check_secrets_of(&spec).is_ok();
        self.edit_service(id, |job| {
            if let Some(due) = due {
                handle(job, due, now)?;
            }
            if fits {
                job.spec = Arc::new(spec);
            }
            begin(job, now);
            Ok(())
        })?;
        self.drop_unused_contents();
        Ok(Applied::of(id))
    }

    pub(super) fn skip_job(
        &mut self,
        id: ServiceId,
        due: Time,
        reason: SkipReason,
    ) -> Result<Applied, Rejected> {
        let now = self.now;
        self.edit_service(id, |job| {
            handle(job, due, now)?.skipped = Some((due, reason));
            Ok(())
        })
    }

    pub(super) fn end_job(
        &mut self,
        id: ServiceId,
        spec_version: u64,
        result: JobResult,
    ) -> Result<Applied, Rejected> {
        self.edit_service(id, |job| {
            expect_version("run of job", &job.spec.name, Some(spec_version), job.spec_version)?;
            if let Some(run) = job.runs.as_mut().and_then(|runs| runs.last.as_mut()) {
                run.result = Some(result);
            }
            Ok(())
        })
    }
}

/// Applies what a new spec means for the runs of a job. A scheduled one runs only if that is forced.
pub(super) fn follow_update(old: &Service, job: &mut Service, kind: UpdateKind, now: Time) {
    if job.spec.schedule != old.spec.schedule {
        // A job without a schedule is always in a run.
        let last = Some(JobRun { started: old.meta.updated, result: None });
        let last = old.runs.map_or(last, |runs| runs.last);
        job.runs = Some(JobRuns { handled: now, last, skipped: None });
    }
    let runs_now = match job.spec.schedule.is_some() || old.spec.schedule.is_some() {
        true => kind == UpdateKind::Update && job.spec.force_update > old.spec.force_update,
        false => !old.spec.makes_same_tasks(&job.spec),
    };
    if runs_now {
        begin(job, now);
    }
}

fn begin(job: &mut Service, now: Time) {
    job.spec_version = job.meta.version;
    let last = Some(JobRun { started: now, result: None });
    let runs = job.runs.filter(|_| job.spec.schedule.is_some());
    job.runs = runs.map(|runs| JobRuns { last, skipped: None, ..runs });
}

/// Marks all times until `now` as handled, unless `due` is already.
fn handle(job: &mut Service, due: Time, now: Time) -> Result<&mut JobRuns, Rejected> {
    let Some(runs) = job.runs.as_mut().filter(|runs| runs.handled < due) else {
        return Err(Rejected::Forbidden {
            what: format!("job {} is not due", job.spec.name),
            why: "this time of its schedule has been handled".to_owned(),
            hint: String::new(),
        });
    };
    runs.handled = now.max(due);
    Ok(runs)
}
