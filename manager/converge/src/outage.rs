//! Finds a release whose tasks run, but whose requests fail.

use std::time::Duration;

use tonic::Status;
use weft_proto::v1::{self, Severity, UpdateState};

use crate::{
    source::{Findings, Source},
    track::Tracker,
};

/// Time for which an outage must outlast a release. The failures of the one before count for 15 s.
const OUTAGE_LASTS: Duration = Duration::from_secs(18);
const POLL: Duration = Duration::from_millis(500);

/// Warns of the leader's problems with services that have converged. Returns a failure for the outage of
/// one whose releases are judged.
pub async fn outage(source: &dyn Source, converged: &[&Tracker]) -> Result<Findings, Status> {
    let ids = |is_selected: fn(&Tracker, &v1::ServiceSpec) -> bool| {
        let selected = converged.iter().filter(|tracker| {
            tracker.service().spec.as_ref().is_some_and(|spec| is_selected(tracker, spec))
        });
        Vec::from_iter(selected.map(|tracker| tracker.target().id().to_owned()))
    };
    // A new site may need its first migration, and a rollback is the best that can be done.
    let judged = ids(|tracker, spec| {
        spec.max_error_ratio.is_some()
            && !tracker.target().is_new
            && !tracker.has_ended_in(UpdateState::RollbackCompleted)
    });
    let probed = ids(|_, spec| spec.max_error_ratio.is_some());
    let watched = ids(|_, spec| {
        !spec.routes.is_empty()
            || spec
                .container
                .iter()
                .flat_map(|container| container.limits)
                .any(|limits| limits != Default::default())
    });
    if watched.is_empty() {
        return Ok(Findings::default());
    }
    let concerns = |problem: &v1::Problem, ids: &[String]| {
        problem.object_ids.iter().any(|id| ids.contains(id))
    };
    let is_outage = |problem: &v1::Problem| {
        problem.cause == "requests"
            && problem.severity() == Severity::Critical
            && concerns(problem, &judged)
    };
    let began = tokio::time::Instant::now();
    let found = loop {
        let found = source.problems(probed.clone()).await?;
        if !found.iter().any(is_outage) || began.elapsed() > OUTAGE_LASTS {
            break found;
        }
        tokio::time::sleep(POLL).await;
    };
    let mut findings = Findings::default();
    for problem in found
        .into_iter()
        .filter(|problem| problem.severity() >= Severity::Warning && concerns(problem, &watched))
    {
        if is_outage(&problem) && findings.failure.is_none() {
            findings.failure = Some(v1::DeploymentFailure {
                subject: format!("route {}", problem.name),
                reason: problem.text,
                hint: problem.hint,
            });
        } else if ["requests", "limits"].contains(&problem.cause.as_str()) {
            findings.warnings.push(format!("{}; see: {}", problem.text, problem.hint));
        }
    }
    Ok(findings)
}
