//! Reports about a release that the states of its tasks do not show.

use std::time::Duration;

use weft_client::Client;
use weft_docker_types::text::escape::one_line;
use weft_model::stack::{self, Condition};
use weft_operations::routes::is_failing;
use weft_proto::{
    convert::route::JUDGED_FROM,
    v1::{self, UpdateState},
};

use super::track::Tracker;
use crate::{
    commands::{Context, notices::warn},
    error::Result,
};

const LAST_LINES: u64 = 10;
const PATIENCE: Duration = Duration::from_secs(5);

/// Warns of updated services that answer with errors, or whose answers could not be judged.
pub(super) async fn warn_of_errors(
    client: &Client,
    converged: impl Iterator<Item = &Tracker>,
    context: &mut Context<'_>,
) -> Result {
    let updated = converged.filter(|it| it.has_ended_in(UpdateState::Completed));
    let mut specs = Vec::from_iter(updated.filter_map(|it| it.service().spec.as_ref()));
    specs.retain(|spec| !spec.routes.is_empty() || spec.max_error_ratio.is_some());
    if specs.is_empty() {
        return Ok(());
    }
    // The update has succeeded, whatever becomes of these questions.
    let (Ok(listed), Ok(services)) =
        (client.routes().list(v1::ListRoutesRequest { stats: true }).await, services(client).await)
    else {
        return Ok(());
    };
    for spec in specs {
        let (name, mut counts) = (&spec.name, v1::RequestCounts::default());
        let is_in_stack = |other: &String| {
            let own = stack::name(&spec.labels);
            own.is_some()
                && services
                    .iter()
                    .flat_map(|it| &it.spec)
                    .any(|it| it.name == *other && stack::name(&it.labels) == own)
        };
        for (route, stats) in
            listed.get_ref().routes.iter().filter_map(|it| Some((it, it.stats.as_ref()?)))
        {
            if route.service == *name {
                stats.tasks.values().for_each(|it| counts += *it);
            } else if spec.routes.is_empty() && is_in_stack(&route.service) {
                counts.requests += stats.recent.unwrap_or_default().requests;
            }
        }
        let v1::RequestCounts { requests, errors, .. } = counts;
        if is_failing(&counts) {
            warn(
                &format!(
                    "{name} has answered {errors} of {requests} requests with 5xx; to return: weft service rollback {name}"
                ),
                context,
            )?;
        } else if spec.max_error_ratio.is_some() && requests < JUDGED_FROM {
            warn(
                &format!("{name} had {requests} requests, too few to judge its release"),
                context,
            )?;
        }
    }
    Ok(())
}

async fn services(client: &Client) -> Result<Vec<v1::Service>> {
    Ok(weft_client::pages!(client, "service ls", services, v1::ListServicesRequest::default())?)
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
