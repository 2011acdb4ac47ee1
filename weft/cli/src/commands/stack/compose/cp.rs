//! `weft compose cp`.

use weft_client::Client;
use weft_docker_types::json::task::sort;
use weft_proto::{
    facts::task::{is_wanted, state_of},
    v1,
};

use super::{deployed, project::Source};
use crate::{
    args::{compose::ComposeCpArgs, runtime::CpArgs},
    commands::{Context, copy, service},
    error::{CliError, Result},
};

const WHAT: &str = "compose cp";

/// Copies from the first running task of a service, or to all of them.
pub(super) async fn run(
    client: &Client,
    source: &Source,
    args: &ComposeCpArgs,
    context: &mut Context<'_>,
) -> Result {
    let between = |source, destination| CpArgs {
        archive: args.archive,
        follow_link: args.follow_link,
        quiet: false,
        source,
        destination,
    };
    match (copy::split(&args.source), copy::split(&args.destination)) {
        ((Some(key), from), (None, to)) => {
            let tasks = containers(client, source, key, args.index).await?;
            copy::cp(client, &between(format!("{}:{from}", tasks[0].id), to.to_owned()), context)
                .await
        }
        ((None, from), (Some(key), to)) => {
            let tasks = containers(client, source, key, args.index).await?;
            if from == copy::STREAM && tasks.len() > 1 {
                let why = format!(
                    "standard input can go to only one task, and {key} has {}",
                    tasks.len()
                );
                return Err(CliError::refused(WHAT, why).or_hint("choose one with --index N"));
            }
            for task in tasks {
                copy::cp(client, &between(from.to_owned(), format!("{}:{to}", task.id)), context)
                    .await?;
            }
            Ok(())
        }
        _ => Err(CliError::usage(WHAT, "exactly one side must be SERVICE:PATH")),
    }
}

/// Returns at least one task, in the order of the slots.
async fn containers(
    client: &Client,
    source: &Source,
    key: &str,
    slot: Option<u32>,
) -> Result<Vec<v1::Task>> {
    let service = deployed(client, source, &[key.to_owned()]).await?.pop().unwrap_or_default().name;
    let request = v1::ListTasksRequest { service, ..Default::default() };
    let mut tasks = service::tasks(client, WHAT, request).await?;
    if !tasks.iter().any(is_wanted) {
        // The last task of each slot of a stopped service has the files.
        tasks.retain(|task| task.status.iter().any(|status| status.exit_code.is_some()));
        sort(&mut tasks);
        tasks.dedup_by(|older, newer| older.name == newer.name);
    } else {
        tasks.retain(has_container);
    }
    tasks.retain(|task| slot.is_none_or(|slot| task.slot == slot));
    if tasks.is_empty() {
        let place = slot.map(|slot| format!(" in slot {slot}")).unwrap_or_default();
        return Err(CliError::refused(WHAT, format!("{key} has no running task{place}"))
            .or_hint(format!("weft compose ps --all {key}")));
    }
    sort(&mut tasks);
    Ok(tasks)
}

/// A task is `Starting` until it is healthy, for which it may need the file.
fn has_container(task: &v1::Task) -> bool {
    is_wanted(task) && matches!(state_of(task), v1::TaskState::Starting | v1::TaskState::Running)
}
