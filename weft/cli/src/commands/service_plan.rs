//! `weft service update --plan`

use weft_client::{Client, call};
use weft_docker_types::{
    protobuf::nanos,
    text::{
        escape::{one_line, what},
        time::go_duration,
    },
};
use weft_proto::v1;

use super::Context;
use crate::error::Result;

/// Prints what the update would do.
pub(super) async fn print(
    client: &Client,
    name: &str,
    request: v1::UpdateServiceRequest,
    context: &mut Context<'_>,
) -> Result {
    let plan = call!(client, &what("service update", name), services.plan_update(request))?;
    if plan.changes.is_empty() {
        context.line("No changes to the spec.")?;
    }
    let mut lines = plan.changes.iter().map(change).chain(cost(&plan));
    lines.try_for_each(|line| context.line(&one_line(&line)))?;
    super::notices::print_notices(&plan.notices, context)
}

pub fn change(change: &v1::plan_update_response::Change) -> String {
    let path = &change.path;
    match (change.before.as_str(), change.after.as_str()) {
        ("", after) => format!("+ {path}: {after}"),
        (before, "") => format!("- {path}: {before}"),
        (before, after) => format!("~ {path}: {before} -> {after}"),
    }
}

fn cost(plan: &v1::PlanUpdateResponse) -> Vec<String> {
    let mut lines = vec![format!(
        "Tasks: {} replaced, {} added, {} removed",
        plan.replaced_tasks, plan.added_tasks, plan.removed_tasks
    )];
    if plan.replaced_tasks > 0 {
        let waiting = go_duration(nanos(plan.waiting_time.as_ref()));
        lines.push(format!("Batches: {}, with {waiting} of delays and monitoring", plan.batches));
        lines.push(match plan.min_running_tasks {
            0 => "Running throughout: none, the service is interrupted".to_owned(),
            running => format!("Running throughout: at least {running}"),
        });
    }
    if let Some(stuck) = &plan.stuck {
        lines.push(format!("Would not converge: {}", stuck.reason));
        lines.push(format!("Remedy: {}", stuck.hint));
    }
    lines
}
