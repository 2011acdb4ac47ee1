//! `weft fault ...`

mod run;
mod show;

use std::time::Duration;

use jiff::tz::TimeZone;
use weft_client::{Client, call, request_id, retry};
use weft_docker_types::{filter::Filters, protobuf::duration, text::escape::what};
use weft_model::fault::{Loss, Rate};
use weft_proto::v1;

use super::{Context, details, notices::print_notices, style};
use crate::{
    args::{
        ListArgs,
        fault::{FaultAddArgs, FaultArgs, FaultCommand, FaultRmArgs},
    },
    error::{CliError, Result},
    output::list,
};

pub async fn run(client: &Client, command: FaultCommand, context: &mut Context<'_>) -> Result {
    let is_local = matches!(
        command,
        FaultCommand::Ls { local: true, .. } | FaultCommand::Rm(FaultRmArgs { local: true, .. })
    );
    if is_local && client.has_target_node() {
        let error = CliError::usage("--local", "cannot be combined with --node");
        return Err(error.or_hint("run the command on that node"));
    }
    match command {
        FaultCommand::Add(args) => add(client, args, context).await,
        FaultCommand::Run(args) => run::run(client, args, context).await,
        FaultCommand::Ls { local, list } => {
            let request = v1::ListFaultsRequest::default();
            let answer = match local {
                true => call!(client, "fault ls", local_faults.list(request))?,
                false => call!(client, "fault ls", faults.list(request))?,
            };
            ls(answer.faults, &list, context)
        }
        FaultCommand::Inspect { format, faults } => {
            details::print(&faults, format.format.as_deref(), context, async |name| {
                let request = v1::GetFaultRequest { fault: name.to_owned() };
                let answer = call!(client, &what("fault inspect", name), faults.get(request))?;
                Ok(show::details(&answer.fault.unwrap_or_default()))
            })
            .await
        }
        FaultCommand::Rm(args) => rm(client, args, context).await,
    }
}

async fn add(client: &Client, args: FaultAddArgs, context: &mut Context<'_>) -> Result {
    let fault = begin(client, "fault add", args.fault, args.duration, context).await?;
    if args.quiet {
        return context.line(&fault.id);
    }
    let left = show::time_left(&fault).unwrap_or_default();
    let end = (context.now)()
        .saturating_add(left)
        .map_err(|error| CliError::refused("fault add", error))?;
    let end = end.to_zoned_datetime(TimeZone::system()).strftime("%H:%M:%S");
    let count = fault.nodes.iter().filter(|node| node.active).count();
    let nodes = if count == 1 { "node" } else { "nodes" };
    context.line(&format!("{} is active on {count} {nodes} until {end}.", fault.id))
}

/// Adds a fault, and prints the warnings.
async fn begin(
    client: &Client,
    what: &str,
    args: FaultArgs,
    span: Option<Duration>,
    context: &mut Context<'_>,
) -> Result<v1::Fault> {
    let direction = match (args.one_way, args.both) {
        (true, _) => v1::FaultDirection::OneWay,
        (_, true) => v1::FaultDirection::Both,
        (false, false) => v1::FaultDirection::Unspecified,
    };
    let ranges = args.port.into_iter();
    let ports = ranges.flat_map(|(range, protocol)| range.map(move |n| format!("{n}/{protocol}")));
    let spec = Some(v1::FaultSpec {
        sources: args.from,
        targets: args.to,
        direction: direction.into(),
        ports: ports.collect(),
        partition: args.partition,
        reject: args.reject,
        delay: args.delay.map(duration),
        jitter: args.jitter.map(duration),
        loss_percent: args.loss.map_or(0.0, Loss::percent),
        rate_bits_per_second: args.rate.map_or(0, Rate::bits),
    });
    let (duration, force) = (span.map(duration), args.force);
    let request = v1::AddFaultRequest { spec, duration, force, request_id: request_id() };
    let answer = call!(client, what, faults.add(request))?;
    print_notices(&answer.warnings, context)?;
    Ok(answer.fault.unwrap_or_default())
}

fn ls(mut faults: Vec<v1::Fault>, args: &ListArgs, context: &mut Context<'_>) -> Result {
    let filters = Filters::new(&args.filters, &["id", "from", "to"])?;
    faults.retain(|fault| {
        let spec = fault.spec.clone().unwrap_or_default();
        filters.word("id", &fault.id)
            && spec.sources.iter().any(|source| filters.word("from", source))
            && spec.targets.iter().any(|target| filters.word("to", target))
    });
    let rows: Vec<_> = faults.iter().map(show::row).collect();
    list::print(show::COLUMNS, &rows, style(args), context.out)?;
    print_notices(&faults.iter().flat_map(show::inactive).collect::<Vec<_>>(), context)
}

async fn rm(client: &Client, args: FaultRmArgs, context: &mut Context<'_>) -> Result {
    let all = args.faults.is_empty();
    let mut failed = None;
    for fault in if all { vec![String::new()] } else { args.faults } {
        let what = if all { "fault rm".to_owned() } else { what("fault rm", &fault) };
        let request = v1::RemoveFaultRequest { fault, all, request_id: request_id() };
        let answer = match args.local {
            true => retry!(client, local_faults.remove(request)).await,
            false => retry!(client, faults.remove(request)).await,
        };
        match answer {
            Ok(answer) => {
                answer.removed.iter().try_for_each(|id| context.line(id))?;
                print_notices(&answer.warnings, context)?;
            }
            Err(status) => context.go_on(&mut failed, client.refused(&what, &status)),
        }
    }
    failed.map_or(Ok(()), Err)
}
