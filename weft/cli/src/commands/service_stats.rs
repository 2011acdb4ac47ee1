//! `weft service stats`

use weft_client::{Client, call};
use weft_docker_types::{
    json::Trunc,
    row::{Columns, Row},
    text::escape::what,
};
use weft_operations::{
    objects::service_name,
    usage::{CPU, MEMORY, Query, RECEIVED, SENT},
};
use weft_proto::{
    convert::usage::{INTERVAL, POINTS},
    v1::{self, UsagePoint},
};

use super::{Context, notices::print_notices, stats::CLEAR_SCREEN};
use crate::{
    args::runtime::ServiceStatsArgs,
    error::Result,
    output::list::{self, Style},
};

const COMMAND: &str = "service stats";
const COLUMNS: Columns = Columns {
    shown: &[
        ("Name", "NAME"),
        ("Tasks", "TASKS"),
        ("CPUPerc", "CPU %"),
        ("CPUPeak", "CPU PEAK"),
        ("MemUsage", "MEM USAGE"),
        ("MemPeak", "MEM PEAK"),
        ("In", "IN"),
        ("Out", "OUT"),
        ("CPUHistory", "CPU, LAST HOUR"),
    ],
    more: &[("ID", "ID"), ("MemHistory", "MEM, LAST HOUR")],
    id: "ID",
};
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// Number of bars in an hour.
const WIDTH: usize = 12;

pub(super) async fn run(
    client: &Client,
    args: &ServiceStatsArgs,
    context: &mut Context<'_>,
) -> Result {
    let style = || Style { format: args.format.as_deref(), quiet: false };
    loop {
        let (services, tasks) = read(client, &args.services).await?;
        let usage = Query::of_services(&tasks).ask(client.clone()).await;
        let rows = Vec::from_iter(services.iter().map(|it| row(it, usage.of(&it.id))));
        if context.terminal.out && !args.no_stream {
            context.out.write_all(CLEAR_SCREEN)?;
        }
        list::print(COLUMNS, &rows, style(), context.out)?;
        print_notices(usage.warning().as_slice(), context)?;
        if args.no_stream {
            return Ok(());
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn read(client: &Client, names: &[String]) -> Result<(Vec<v1::Service>, Vec<v1::Task>)> {
    let (mut found, mut all) = (Vec::new(), Vec::new());
    if names.is_empty() {
        found = call!(client, COMMAND, services.list(v1::ListServicesRequest::default()))?.services;
        found.sort_by(|a, b| service_name(a).cmp(service_name(b)));
        all = call!(client, COMMAND, tasks.list(v1::ListTasksRequest::default()))?.tasks;
    }
    for name in names {
        let (what, request) =
            (what(COMMAND, name), v1::GetServiceRequest { service: name.clone() });
        found.extend(call!(client, &what, services.get(request))?.service);
        let request = v1::ListTasksRequest { service: name.clone(), ..Default::default() };
        all.extend(call!(client, &what, tasks.list(request))?.tasks);
    }
    Ok((found, all))
}

fn row(service: &v1::Service, points: &[UsagePoint]) -> Row {
    Row::new([
        ("CPUHistory", bars(points, CPU.of)),
        ("CPUPeak", CPU.peak(points)),
        ("CPUPerc", CPU.now(points)),
        ("ID", Trunc::unless(false).id(&service.id)),
        ("In", RECEIVED.now(points)),
        ("MemHistory", bars(points, MEMORY.of)),
        ("MemPeak", MEMORY.peak(points)),
        ("MemUsage", MEMORY.now(points)),
        ("Name", service_name(service).to_owned()),
        ("Out", SENT.now(points)),
        ("Tasks", service.running_tasks.to_string()),
    ])
}

/// Draws the peak of each five minutes, the oldest first; a dot where nothing was measured.
fn bars(points: &[UsagePoint], of: fn(&UsagePoint) -> u64) -> String {
    let top = points.iter().map(of).max().unwrap_or(0).max(1) as f64;
    let peaks = points.chunks(POINTS / WIDTH).rev().filter_map(|part| part.iter().map(of).max());
    let bar = |peak| BARS[(peak as f64 / top * (BARS.len() - 1) as f64).round() as usize];
    format!("{:·>WIDTH$}", String::from_iter(peaks.map(bar)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_end_with_the_present_and_keep_short_peaks() {
        let mut points = vec![UsagePoint::default(); 70];
        (points[0].nano_cpus, points[65].nano_cpus) = (3, 7);
        assert_eq!(bars(&points, CPU.of), "·········█▁▄");
    }
}
