//! Removes the objects of a stack. Networks and secrets are in use until the tasks have stopped.

use std::time::Duration;

use weft_client::{Client, call, request_id};
use weft_docker_types::text::escape::what;
use weft_proto::v1;

use super::{nothing_found, print_made, services_of};
use crate::{
    args::stack::StackRmArgs,
    commands::{Context, notices::warn, unnamed_volumes},
    error::{CliError, Result},
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// `weft stack rm`. The services of all stacks go first: one may use the network of another.
pub(super) async fn stacks(
    client: &Client,
    args: &StackRmArgs,
    context: &mut Context<'_>,
) -> Result {
    for stack in &args.stacks {
        let services = services_of(client, &what("stack rm", stack), stack).await?;
        let ids = services.into_iter().map(|service| service.id).collect();
        unnamed_volumes::of_services(client, ids, context).await?;
        let changes = remove(client, stack, Vec::new()).await?.changes;
        if changes.is_empty() {
            nothing_found(stack, context)?;
        }
        let in_use = print_made(changes, context)?;
        if args.detach {
            warn_in_use(&in_use, context)?;
        }
    }
    let mut result = Ok(());
    for stack in args.stacks.iter().filter(|_| !args.detach) {
        finish(client, stack, Vec::new(), context).await?;
    }
    for stack in args.stacks.iter().filter(|_| !args.detach) {
        for v1::StackChange { kind, name, note, .. } in
            finish(client, stack, Vec::new(), context).await?
        {
            CliError::refused(what("stack rm", stack), format!("{kind} {name} is {note}"))
                .or_hint("remove its users, or their nodes if these are down, and try again")
                .report(context.err);
            result = Err(CliError::Reported);
        }
    }
    result
}

/// Removes objects as they become free, until no task is stopping. Returns those that stay in use.
pub(super) async fn finish(
    client: &Client,
    stack: &str,
    only: Vec<String>,
    context: &mut Context<'_>,
) -> Result<Vec<v1::StackChange>> {
    loop {
        let answer = remove(client, stack, only.clone()).await?;
        let in_use = print_made(answer.changes, context)?;
        if answer.stopping_tasks == 0 {
            return Ok(in_use);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn warn_in_use(objects: &[v1::StackChange], context: &mut Context<'_>) -> Result {
    objects.iter().try_for_each(|v1::StackChange { kind, name, note, .. }| {
        warn(&format!("{kind} {name} is {note}; repeat the command later to remove it"), context)
    })
}

async fn remove(
    client: &Client,
    stack: &str,
    only: Vec<String>,
) -> Result<v1::RemoveStackResponse> {
    let request =
        v1::RemoveStackRequest { stack: stack.to_owned(), only, request_id: request_id() };
    Ok(call!(client, &what("stack rm", stack), stacks.remove(request))?)
}
