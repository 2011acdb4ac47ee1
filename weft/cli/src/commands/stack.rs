//! `weft stack ...`

mod build;
pub mod compose;
pub mod deploy;
pub mod files;
mod history;
mod remove;
mod request;

use std::collections::BTreeMap;

use weft_client::Client;
use weft_docker_types::{
    filter::Filters,
    json::task::Resolve,
    row::{Columns, Row},
    text::escape::{shown, what},
};
use weft_model::stack;
use weft_proto::v1::{self, StackAction};

use super::{Context, notices::print_notices, service, style};
use crate::{
    args::{
        ListArgs,
        stack::{StackCommand, StackListArgs, StackPsArgs},
    },
    error::{CliError, Result},
    output::list,
};

const COLUMNS: Columns =
    Columns { shown: &[("Name", "NAME"), ("Services", "SERVICES")], more: &[], id: "Name" };

pub async fn run(client: &Client, command: StackCommand, context: &mut Context<'_>) -> Result {
    match command {
        StackCommand::Deploy(args) => {
            super::notices::hold(context);
            let (what, mut deployment) = ("stack deploy", files::deployment(&args, context)?);
            let options = build::Options {
                builder: args.builder,
                quiet: args.flags.wait.quiet,
                plan: args.flags.plan,
            };
            build::build(client, options, &mut deployment, context).await?;
            let deployed = deploy::deploy(client, what, deployment, &args.flags, context).await?;
            deployed.wait(client, what, &args.flags, context).await
        }
        StackCommand::Config(args) if args.request => {
            Box::pin(request::of_stack(client, args, context)).await
        }
        StackCommand::Config(args) => files::config(&args, context),
        StackCommand::Ls(args) => ls(client, &args, context).await,
        StackCommand::Ps(args) => ps(client, &args, context).await,
        StackCommand::Services(args) => services(client, &args, context).await,
        StackCommand::Logs { stack, flags } => {
            let what = what("stack logs", &stack);
            let ids = existing(client, &what, &stack).await?.into_iter().map(|it| it.id).collect();
            super::logs::services(client, &what, ids, &flags, context).await
        }
        StackCommand::History(args) => history::list(client, &args, context).await,
        StackCommand::Rollback(args) => history::rollback(client, &args, context).await,
        StackCommand::Rm(args) => remove::stacks(client, &args, context).await,
    }
}

fn stack_of(service: &v1::Service) -> Option<&str> {
    stack::name(&service.spec.as_ref()?.labels)
}

async fn services_of(client: &Client, what: &str, stack: &str) -> Result<Vec<v1::Service>> {
    let mut services = service::all(client, what).await?;
    services.retain(|service| stack_of(service) == Some(stack));
    Ok(services)
}

/// Like [`services_of`], and fails if there are none.
async fn existing(client: &Client, what: &str, stack: &str) -> Result<Vec<v1::Service>> {
    Some(services_of(client, what, stack).await?).filter(|all| !all.is_empty()).ok_or_else(|| {
        CliError::refused(what, format!("nothing found in stack: {}", shown(stack)))
            .or_hint("weft stack ls")
    })
}

async fn ls(client: &Client, args: &ListArgs, context: &mut Context<'_>) -> Result {
    let filters = Filters::new(&args.filters, &["name"])?;
    let services = service::all(client, "stack ls").await?;
    let mut counts = BTreeMap::<&str, usize>::new();
    for name in services.iter().filter_map(stack_of).filter(|name| filters.prefix_of("name", name))
    {
        *counts.entry(name).or_default() += 1;
    }
    let rows: Vec<_> = counts
        .into_iter()
        .map(|(name, count)| Row::new([("Name", name.into()), ("Services", count.to_string())]))
        .collect();
    list::print(COLUMNS, &rows, style(args), context.out)
}

async fn services(client: &Client, args: &StackListArgs, context: &mut Context<'_>) -> Result {
    let services = services_of(client, &what("stack services", &args.stack), &args.stack).await?;
    if services.is_empty() {
        return nothing_found(&args.stack, context);
    }
    service::print_services(client, services, &args.list, context).await
}

fn nothing_found(stack: &str, context: &mut Context<'_>) -> Result {
    Ok(writeln!(context.err, "Nothing found in stack: {}", shown(stack))?)
}

async fn ps(client: &Client, args: &StackPsArgs, context: &mut Context<'_>) -> Result {
    let (stack, what) = (&args.of.stack, "stack ps");
    let mut tasks = Vec::new();
    for service in services_of(client, what, stack).await? {
        let request = v1::ListTasksRequest { service: service.id, ..Default::default() };
        tasks.extend(service::tasks(client, what, request).await?);
    }
    if tasks.is_empty() {
        let why = format!("nothing found in stack: {}", shown(stack));
        return Err(CliError::refused(what, why).or_hint("weft stack ls"));
    }
    service::print_tasks(client, tasks, &args.of.list, Resolve::unless(args.no_resolve), context)
        .await
}

/// Prints the changes that were made, and returns the objects that are still in use.
fn print_made(
    changes: Vec<v1::StackChange>,
    context: &mut Context<'_>,
) -> Result<Vec<v1::StackChange>> {
    let (mut in_use, mut notices) = (Vec::new(), Vec::new());
    for change in changes {
        let v1::StackChange { kind, name, id, .. } = &change;
        notices.extend_from_slice(&change.notices);
        match change.action() {
            StackAction::Create => context.line(&format!("Creating {kind} {name}"))?,
            StackAction::Update => context.line(&format!("Updating {kind} {name} (id: {id})"))?,
            StackAction::Remove => context.line(&format!("Removing {kind} {name}"))?,
            StackAction::InUse => in_use.push(change),
            StackAction::Unspecified => {}
        }
    }
    print_notices(&notices, context)?;
    Ok(in_use)
}
