//! `weft volume move`, `weft volume moves` and `weft node drain`. The managers do the work, so an
//! interrupted command only stops watching it.

mod report;

use std::{collections::BTreeSet, time::Duration};

use weft_client::{Client, call, request_id};
use weft_docker_types::{
    filter::Filters,
    json::Trunc,
    row::{Columns, Row},
    text::{
        escape::{one_line, what},
        size::human,
        time::ago,
    },
};
use weft_proto::v1::{self, VolumeMove};

use super::{
    Context,
    notices::{print_notices, warn},
    style,
};
use crate::{
    args::{
        ListArgs,
        volume_move::{NodeDrainArgs, VolumeMoveArgs},
    },
    error::{CliError, Result},
    output::list,
};
use report::{Report, has_failed, is_over, planned, subject};

const POLL: Duration = Duration::from_millis(200);

const COLUMNS: Columns = Columns {
    id: "ID",
    more: &[],
    shown: &[
        ("ID", "ID"),
        ("Volumes", "VOLUMES"),
        ("From", "FROM"),
        ("To", "TO"),
        ("State", "STATE"),
        ("Copied", "COPIED"),
        ("Started", "STARTED"),
        ("Message", "MESSAGE"),
    ],
};

pub(super) async fn run(
    client: &Client,
    args: VolumeMoveArgs,
    context: &mut Context<'_>,
) -> Result {
    let (what, volume) = (&what("volume move", &args.volume), args.volume.clone());
    let Some(node) = args.target else {
        let request = v1::CancelMoveRequest { volume, request_id: request_id() };
        let notices = call!(client, what, moves.cancel(request))?.notices;
        context.line(&one_line(&args.volume))?;
        return print_notices(&notices, context);
    };
    let request = v1::StartMoveRequest {
        service: args.claim.service.clone().unwrap_or_default(),
        volume,
        node: node.clone(),
        plan: args.plan,
        request_id: request_id(),
    };
    let Some(found) = call!(client, what, moves.start(request))?.volume_move else {
        return context.line(&one_line(&format!("{} is on {node} already.", args.volume)));
    };
    if args.plan {
        check(what, &found)?;
        return context.line(&planned(&found));
    }
    if args.detach {
        return context.line(&found.id);
    }
    follow(client, what, &found.id, context).await
}

/// Shows the progress of a move until it has ended.
pub(super) async fn follow(
    client: &Client,
    what: &str,
    id: &str,
    context: &mut Context<'_>,
) -> Result {
    let gone = || CliError::refused(what, "one of its nodes was removed").or_hint("weft volume ls");
    let mut report = Report::default();
    loop {
        let next = moves(client, what, id).await;
        report.clear(context)?;
        let found = next?.pop().ok_or_else(gone)?;
        report.show(&found, context)?;
        if is_over(&found) {
            return check(what, &found);
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn moves(client: &Client, what: &str, id: &str) -> Result<Vec<VolumeMove>> {
    let request = v1::ListMovesRequest { id: id.to_owned() };
    Ok(call!(client, what, moves.list(request))?.moves)
}

/// Returns the error of a move, which says where the data is.
fn check(what: &str, found: &VolumeMove) -> Result {
    let (names, error) = (subject(found), &found.error);
    let why = match found.state.as_str() {
        _ if error.is_empty() => return Ok(()),
        "planned" | "failed" => format!("{names} stays on {}: {error}", found.source),
        _ => format!("{names} is on {} now, but {error}", found.target),
    };
    let refused = CliError::refused(what, one_line(&why));
    Err(if found.hint.is_empty() { refused } else { refused.or_hint(one_line(&found.hint)) })
}

pub(super) async fn ls(client: &Client, args: &ListArgs, context: &mut Context<'_>) -> Result {
    let filters = Filters::new(&args.filters, &["id", "volume", "state"])?;
    let mut all = moves(client, "volume moves", "").await?;
    all.retain(|it| {
        filters.prefix_of("id", &it.id)
            && filters.word("state", &it.state)
            && it.volumes.iter().any(|name| filters.word("volume", name))
    });
    let row = |it: VolumeMove| {
        let copied =
            it.progress.map(|it| format!("{}/{}", human(it.copied.min(it.size)), human(it.size)));
        Row::new([
            ("ID", Trunc::unless(args.no_trunc).id(&it.id)),
            ("Volumes", subject(&it)),
            ("From", it.source),
            ("To", it.target),
            ("State", it.state),
            ("Copied", copied.unwrap_or_default()),
            ("Started", ago(it.created_at.as_ref(), (context.now)())),
            ("Message", if it.error.is_empty() { it.waiting } else { it.error }),
        ])
    };
    let rows: Vec<_> = all.into_iter().rev().map(row).collect();
    list::print(COLUMNS, &rows, style(args), context.out)
}

pub(super) async fn drain(
    client: &Client,
    node: v1::Node,
    args: &NodeDrainArgs,
    context: &mut Context<'_>,
) -> Result {
    let (what, name) = (&what("node drain", &args.node), one_line(&node.hostname));
    let remaining = async || {
        let request =
            v1::PlanDrainRequest { node: node.id.clone(), measure: args.plan, reboot: false };
        call!(client, what, moves.plan_drain(request))
    };
    let own = async || -> Result<Vec<VolumeMove>> {
        Ok(moves(client, what, "")
            .await?
            .into_iter()
            .filter(|it| it.source == node.hostname)
            .collect())
    };
    let (earlier, under_way): (Vec<_>, Vec<_>) = own().await?.into_iter().partition(is_over);
    if args.plan {
        return plan_drain(what, &name, under_way, &remaining().await?, context);
    }
    let request = v1::UpdateNodeRequest {
        node: node.id.clone(),
        availability: Some(v1::Availability::Drain.into()),
        request_id: request_id(),
        ..Default::default()
    };
    warn_of_drain(&remaining().await?, context)?;
    call!(client, what, nodes.update(request))?;
    let mut ended: BTreeSet<_> = earlier.into_iter().map(|it| it.id).collect();
    let (mut report, mut result) = (Report::default(), Ok(()));
    loop {
        // In this order, a move that begins between the calls is in both answers.
        let (left, begun) = (remaining().await, own().await);
        report.clear(context)?;
        let (left, mut begun) = (left?, begun?);
        begun.retain(|it| !ended.contains(&it.id));
        for found in &begun {
            report.show(found, context)?;
            if has_failed(found) {
                warn(
                    &format!(
                        "{} has not moved to {}: {}",
                        subject(found),
                        found.target,
                        found.error
                    ),
                    context,
                )?;
            } else {
                result = result.and(check(what, found));
            }
            ended.extend(is_over(found).then(|| found.id.clone()));
        }
        if !left.drained {
            report.clear(context)?;
            return Err(CliError::refused(what, "the node is no longer drained"));
        }
        if begun.is_empty() && left.moves.iter().all(|it| !it.error.is_empty()) {
            if left.tasks.is_empty() || !left.moves.is_empty() || !left.obstacles.is_empty() {
                check_left(what, &name, &left, context).and(result)?;
                return context.line(&emptied(&name, &left));
            }
            report.status(
                &name,
                &format!("waiting for {} to leave", left.tasks.join(", ")),
                context,
            )?;
        } else if let Some(held) = left.moves.iter().find(|it| !it.waiting.is_empty()) {
            report.status(&subject(held), &held.waiting, context)?;
        }
        tokio::time::sleep(POLL).await;
    }
}

fn plan_drain(
    what: &str,
    node: &str,
    mut moves: Vec<VolumeMove>,
    left: &v1::PlanDrainResponse,
    context: &mut Context<'_>,
) -> Result {
    moves.extend(left.moves.iter().cloned());
    for found in moves.iter().filter(|it| it.error.is_empty()) {
        context.line(&planned(found))?;
    }
    for task in left.tasks.iter().filter(|task| !moves.iter().any(|it| it.tasks.contains(task))) {
        context.line(&one_line(&format!("{task}  leaves {node}")))?;
    }
    if moves.is_empty() && left.tasks.is_empty() {
        context.line(&emptied(node, left))?;
    }
    print_notices(&left.interruptions, context)?;
    warn_of_drain(left, context)?;
    check_left(what, node, left, context)
}

fn warn_of_drain(left: &v1::PlanDrainResponse, context: &mut Context<'_>) -> Result {
    for wait in left.waits.iter().filter(|wait| !wait.hint.is_empty()) {
        warn(&format!("the drain waits: {}; {}", wait.reason, wait.hint), context)?;
    }
    print_notices(&left.notices, context)
}

fn emptied(node: &str, left: &v1::PlanDrainResponse) -> String {
    match left.staying.is_empty() {
        true => format!("{node} is empty."),
        false => format!("{node} has no tasks, but still has data."),
    }
}

/// Reports everything that cannot leave a node.
fn check_left(
    what: &str,
    node: &str,
    left: &v1::PlanDrainResponse,
    context: &mut Context<'_>,
) -> Result {
    for volume in &left.staying {
        let save = format!("weft --node {node} volume backup {volume} -o {volume}.tar");
        warn(
            &format!("volume {volume} is not bound to {node}, and stays; to save it: {save}"),
            context,
        )?;
    }
    let of_task = |why: &String| {
        CliError::refused(what, one_line(why)).or_hint(format!("weft node ps {node}"))
    };
    let of_moves = left.moves.iter().filter_map(|found| check(what, found).err());
    let mut last = None;
    left.obstacles
        .iter()
        .map(of_task)
        .chain(of_moves)
        .for_each(|error| context.go_on(&mut last, error));
    last.map_or(Ok(()), Err)
}
