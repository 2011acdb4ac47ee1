//! Reports about a release that the states of its tasks do not show.

use std::time::Duration;

use weft_client::Client;
use weft_docker_types::text::escape::one_line;
use weft_model::stack::{self, Condition};
use weft_operations::problems::{self, is_present};
use weft_proto::v1::{self, Severity, UpdateState};

use super::track::Tracker;
use crate::{
    commands::{Context, notices::warn},
    error::{CliError, Result},
};

const LAST_LINES: u64 = 10;
const PATIENCE: Duration = Duration::from_secs(5);

/// Time for which an outage must outlast a release. The failures of the one before count for 15 s.
const OUTAGE_LASTS: Duration = Duration::from_secs(18);
const POLL: Duration = Duration::from_millis(500);

/// Warns of the leader's problems with services that have converged. Returns an error for the outage of
/// one whose releases are judged.
pub(super) async fn outage(
    client: &Client,
    converged: &[&Tracker],
    context: &mut Context<'_>,
) -> Result<Option<CliError>> {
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
        return Ok(None);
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
        // The tasks have converged, whatever becomes of this question.
        let found = problems::list(client, probed.clone()).await.unwrap_or_default();
        if !found.iter().any(is_outage) || began.elapsed() > OUTAGE_LASTS {
            break found;
        }
        tokio::time::sleep(POLL).await;
    };
    let mut error = None;
    for problem in
        found.into_iter().filter(|problem| is_present(problem) && concerns(problem, &watched))
    {
        if is_outage(&problem) && error.is_none() {
            error = Some(
                CliError::refused(format!("route {}", problem.name), problem.text)
                    .or_hint(problem.hint),
            );
        } else if ["requests", "limits"].contains(&problem.cause.as_str()) {
            warn(&format!("{}; see: {}", problem.text, problem.hint), context)?;
        }
    }
    Ok(error)
}

/// Prints the last lines of the failed jobs that others wait for, and names the jobs whose work a
/// rollback has left in place. Each service comes with whether it has failed.
pub(super) async fn explain_failure(
    client: &Client,
    all: &[(&Tracker, bool)],
    context: &mut Context<'_>,
) -> Result {
    for (job, has_failed) in all {
        let name = job.target().name();
        let waits = |it: &v1::ServiceSpec| {
            stack::dependencies(&it.labels).any(|it| it == (name, Condition::Completed))
        };
        let mut waiting = all
            .iter()
            .filter(|(it, _)| {
                it.service().spec.iter().chain(&it.service().previous_spec).any(waits)
            })
            .peekable();
        if let Some(task) = job.last_failure().filter(|_| *has_failed && waiting.peek().is_some()) {
            let text = tokio::time::timeout(PATIENCE, last_lines(client, task)).await;
            for line in text.ok().flatten().unwrap_or_default().lines() {
                writeln!(context.err, "{} | {}", task.name, one_line(line))?;
            }
        } else if !job.target().is_unchanged()
            && waiting
                .any(|(it, failed)| *failed && it.has_ended_in(UpdateState::RollbackCompleted))
        {
            warn(&format!("the rollback does not undo what job {name} has done"), context)?;
        }
    }
    Ok(())
}

async fn last_lines(client: &Client, task: &v1::Task) -> Option<String> {
    let request = v1::ServiceLogsRequest {
        target: task.id.clone(),
        tail: Some(LAST_LINES),
        ..Default::default()
    };
    let (mut lines, mut bytes) =
        (client.services().logs(request).await.ok()?.into_inner(), Vec::new());
    while let Ok(Some(line)) = lines.message().await {
        bytes.extend(line.record?.data);
    }
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
