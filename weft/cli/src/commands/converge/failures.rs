//! Explains a failure by the last lines of its tasks.

use std::{collections::BTreeMap, time::Duration};

use weft_client::Client;
use weft_docker_types::text::escape::one_line;
use weft_manager_converge::Tracker;
use weft_operations::condition::{has_failed, slot};
use weft_proto::{
    facts::task::{is_unready, is_wanted, state_of},
    v1::{self, TaskState},
};

use crate::{commands::Context, error::Result};

const LAST_LINES: u64 = 10;
const PATIENCE: Duration = Duration::from_secs(5);

/// Prints the last lines of the tasks that have failed. Each service comes with whether it has failed.
pub(super) async fn explain(
    client: &Client,
    all: &[(&Tracker, bool)],
    context: &mut Context<'_>,
) -> Result {
    let failed = all.iter().filter(|(_, has_failed)| *has_failed);
    for task in failed.filter_map(|(tracker, _)| tracker.last_failure()) {
        print_last_lines(client, task, context).await?;
    }
    Ok(())
}

/// Returns the tasks that fail their check, and the last failed one of each slot that does not run.
pub fn unrepaired(tasks: &[v1::Task]) -> Vec<v1::Task> {
    let mut slots = BTreeMap::<_, Vec<_>>::new();
    for task in tasks {
        slots.entry((&task.service_id, slot(task))).or_default().push(task);
    }
    let of_slot = |mut tasks: Vec<&v1::Task>| {
        tasks.sort_by_key(|task| {
            task.meta.and_then(|it| it.created_at).map(|at| (at.seconds, at.nanos))
        });
        let runs = |task: &&v1::Task| is_wanted(task) && state_of(task) == TaskState::Running;
        let has_outcome =
            |task: &&v1::Task| is_unready(task) || state_of(task) >= TaskState::Running;
        let last = tasks.iter().copied().rfind(has_outcome)?;
        (is_unready(last) || has_failed(last) && !tasks.iter().any(runs)).then(|| last.clone())
    };
    slots.into_values().filter_map(of_slot).collect()
}

pub async fn print_last_lines(
    client: &Client,
    task: &v1::Task,
    context: &mut Context<'_>,
) -> Result {
    let text = tokio::time::timeout(PATIENCE, last_lines(client, task)).await;
    for line in text.ok().flatten().unwrap_or_default().lines() {
        writeln!(context.err, "{} | {}", task.name, one_line(line))?;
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
