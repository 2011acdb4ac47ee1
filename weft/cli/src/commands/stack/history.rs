//! `weft stack history` and `weft stack rollback`.

use std::{collections::BTreeSet, time::Duration};

use weft_client::{Client, call, request_id};
use weft_docker_types::{
    filter::Filters,
    json::SHORT_ID,
    row::{Columns, Row},
    text::{escape::what, time},
};
use weft_proto::v1;

use super::{deploy::print_changes, services_of};
use crate::{
    args::stack::{StackListArgs, StackRollbackArgs},
    commands::{
        Context,
        converge::{self, Goal, Target},
        guards,
        notices::print_notices,
        style, unnamed_volumes,
    },
    error::{CliError, Result},
    output::list,
};

const COLUMNS: Columns = Columns {
    shown: &[
        ("Release", "RELEASE"),
        ("Time", "TIME"),
        ("User", "USER"),
        ("State", "STATE"),
        ("Changed", "CHANGED"),
        ("Images", "IMAGES"),
    ],
    more: &[("Restores", "RESTORES")],
    id: "Release",
};

pub(super) async fn list(
    client: &Client,
    args: &StackListArgs,
    context: &mut Context<'_>,
) -> Result {
    let filters = Filters::new(&args.list.filters, &["state"])?;
    let request = v1::StackHistoryRequest { stack: args.stack.clone() };
    let mut all = call!(client, "stack history", stacks.history(request))?.releases;
    all.retain(|release| filters.word("state", &release.state));
    let rows = Vec::from_iter(all.iter().map(|release| row(release, args)));
    list::print(COLUMNS, &rows, style(&args.list), context.out)
}

fn row(release: &v1::StackRelease, args: &StackListArgs) -> Row {
    let joined = |texts: BTreeSet<String>| Vec::from_iter(texts).join(",");
    let prefix = format!("{}_", args.stack);
    let key = |name: &String| name.strip_prefix(&prefix).unwrap_or(name).to_owned();
    let removed = release.removed.iter().map(|name| format!("-{}", key(name)));
    let changed = release.changed.iter().map(key).chain(removed);
    let restores = Some(release.restores).filter(|number| *number > 0);
    let mut row = Row::new([
        ("Release", release.number.to_string()),
        ("Time", time::rfc3339(release.time.as_ref())),
        ("User", if release.automatic { "(automatic)".to_owned() } else { release.user.clone() }),
        ("State", release.state.clone()),
        ("Changed", joined(changed.collect())),
        ("Images", joined(release.images.values().cloned().collect())),
        ("Restores", restores.map(|it| it.to_string()).unwrap_or_default()),
    ]);
    let short = |image: &String| match image.split_once("@sha256:") {
        Some((name, id)) => format!("{name}@{id:.SHORT_ID$}"),
        None => image.clone(),
    };
    let images = release.changed.iter().filter_map(|name| release.images.get(name)).map(short);
    row.table
        .extend((!args.list.no_trunc).then(|| ("Images".to_owned(), joined(images.collect()))));
    row.table.insert("Time".to_owned(), time::local(release.time.as_ref()));
    row.table.extend(
        restores.map(|it| ("State".to_owned(), format!("{}, rollback to {it}", release.state))),
    );
    row
}

pub(super) async fn rollback(
    client: &Client,
    args: &StackRollbackArgs,
    context: &mut Context<'_>,
) -> Result {
    let (stack, what) = (&args.stack, what("stack rollback", &args.stack));
    let before = services_of(client, &what, stack).await?;
    unnamed_volumes::of_services(client, before.iter().map(|it| it.id.clone()).collect(), context)
        .await?;
    let request = v1::RollbackStackRequest {
        stack: stack.clone(),
        release: args.release.unwrap_or(0),
        plan: args.plan,
        keep_restrictions: args.restrictions.keep_restrictions,
        refuse_if_opens: false,
        request_id: request_id(),
    };
    let allowed = &guards::for_rollback(client, args.restrictions);
    let answer = call!(allowed, &what, stacks.rollback(request))?;
    // A later service may lose a port or route, and is no part of the release.
    let restored = Vec::from_iter(answer.changes.iter().map(|change| change.id.clone()));
    // The answer to a retry is empty.
    if answer.release > 0 {
        context.line(&format!("Release {} of {stack}", answer.release))?;
        print_changes(answer.changes, args.plan, "rollback", context)?;
    }
    print_notices(&answer.notices, context)?;
    if args.plan || args.wait.detach {
        return Ok(());
    }
    let targets = services_of(client, &what, stack).await?.into_iter().filter_map(|service| {
        let old = before.iter().find(|it| it.id == service.id);
        let is_restored = match answer.release {
            0 => old.is_none_or(|old| old.spec != service.spec),
            _ => restored.contains(&service.id),
        };
        is_restored.then(|| Target::new(service, old, Goal::Rollback))
    });
    converge::wait(client, targets.collect(), args.wait.quiet, context).await?;
    await_routes(client, &what, stack).await
}

/// Waits until the routes have returned. A service that fails with its route is rolled back in its turn.
async fn await_routes(client: &Client, what: &str, stack: &str) -> Result {
    const ROUTE_POLL: Duration = Duration::from_millis(250);
    loop {
        let request = v1::StackHistoryRequest { stack: stack.to_owned() };
        let answer = call!(client, what, stacks.history(request))?;
        if let Some(why) = answer.rejected_routes.first() {
            return Err(CliError::refused(what, why).or_hint(format!("weft stack history {stack}")));
        }
        if !answer.routes_are_moving {
            return Ok(());
        }
        tokio::time::sleep(ROUTE_POLL).await;
    }
}
