//! The flags and the output for the schedule of a job.

use weft_docker_types::json::schedule::Runs;
use weft_proto::v1;

use super::Context;
use crate::{
    args::service::Settings,
    error::{CliError, Result},
};

/// Applies `--schedule` and `--time-zone`. The managers check their values.
pub(super) fn apply(spec: &mut v1::ServiceSpec, given: &Settings) -> Result {
    match &given.schedule {
        Some(cron) if cron.eq_ignore_ascii_case("none") => spec.schedule = None,
        Some(cron) => spec.schedule.get_or_insert_default().cron.clone_from(cron),
        None => {}
    }
    if let Some(zone) = &given.time_zone {
        let missing = || CliError::usage("--time-zone", "requires --schedule");
        spec.schedule.as_mut().ok_or_else(missing)?.time_zone.clone_from(zone);
    }
    Ok(())
}

/// Says when a scheduled job runs next.
pub(super) fn print_next(service: &v1::Service, context: &mut Context<'_>) -> Result {
    if let (Some(runs), Some(spec)) = (Runs::local(service), &service.spec) {
        let next = if runs.next.is_empty() { "none" } else { &runs.next };
        writeln!(context.err, "Next run of {}: {next}", spec.name)?;
    }
    Ok(())
}
