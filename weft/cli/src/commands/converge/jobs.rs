//! Explains a failed release by its jobs.

use std::time::Duration;

use weft_client::Client;
use weft_docker_types::text::escape::one_line;
use weft_manager_converge::Tracker;
use weft_model::stack::{self, Condition};
use weft_proto::v1::{self, UpdateState};

use crate::{
    commands::{Context, notices::warn},
    error::Result,
};

const LAST_LINES: u64 = 10;
const PATIENCE: Duration = Duration::from_secs(5);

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
