//! `weft route stats` and `weft route logs`.

use std::time::Duration;

use weft_client::{Client, call};
use weft_docker_types::{
    filter::Filters,
    protobuf::{nanos, timestamp},
    row::{Columns, Row},
    text::{escape::one_line, time},
    values::Tail,
};
use weft_operations::routes::{figures, unanswered};
use weft_proto::{convert::route::ABANDONED, v1};

use super::{Context, notices::print_notices, style};
use crate::{
    args::{ListArgs, route::RouteLogsArgs},
    error::Result,
    output::list::{self, Style},
};

const STATS: Columns = Columns {
    shown: &[
        ("Name", "ROUTE"),
        ("Requests", "REQUESTS"),
        ("ClientErrors", "4XX"),
        ("Errors", "5XX"),
        ("P50", "P50"),
        ("P99", "P99"),
    ],
    more: &[("Abandoned", "GIVEN UP"), ("Waiting", "WAITING")],
    id: "Name",
};
const REQUESTS: Columns = Columns {
    shown: &[
        ("Time", "TIME"),
        ("Node", "NODE"),
        ("Client", "CLIENT"),
        ("Route", "ROUTE"),
        ("Method", "METHOD"),
        ("Path", "PATH"),
        ("Status", "STATUS"),
        ("Duration", "DURATION"),
        ("Task", "TASK"),
    ],
    more: &[],
    id: "Time",
};
const POLL: Duration = Duration::from_millis(500);

pub(super) async fn stats(client: &Client, args: &ListArgs, context: &mut Context<'_>) -> Result {
    let filters = Filters::new(&args.filters, &["name", "service"])?;
    let answer = call!(client, "route stats", routes.list(v1::ListRoutesRequest { stats: true }))?;
    let mut notices = answer.notices;
    let rows = answer.routes.iter().filter_map(|route| {
        let name = route.spec.as_ref()?.name.clone();
        let is_wanted = filters.prefix_of("name", &name) && filters.word("service", &route.service);
        if let Some(v1::RouteStats { abandoned, waiting, .. }) = route.stats
            && is_wanted
            && (abandoned > 0 || waiting > 0)
        {
            notices.push(format!(
                "{name}: {abandoned} more requests were given up, and {waiting} still wait"
            ));
        }
        is_wanted
            .then(|| row(STATS, [name].into_iter().chain(figures(route)).chain(unanswered(route))))
    });
    list::print(STATS, &Vec::from_iter(rows), style(args), context.out)?;
    print_notices(&notices, context)
}

fn row(columns: Columns, cells: impl IntoIterator<Item = String>) -> Row {
    Row::new(columns.shown.iter().chain(columns.more).map(|(key, _)| *key).zip(cells))
}

pub(super) async fn logs(
    client: &Client,
    args: RouteLogsArgs,
    context: &mut Context<'_>,
) -> Result {
    let mut shown = match args.tail {
        Tail::All => u32::MAX,
        Tail::Lines(lines) => lines.try_into().unwrap_or(u32::MAX),
    };
    let mut request = v1::RouteLogsRequest {
        routes: args.routes,
        min_status: if args.errors { ABANDONED } else { 0 },
        since: args.since.map(|since| timestamp(since.at((context.now)()))),
        ..Default::default()
    };
    let mut notices = Vec::new();
    loop {
        request.tail = shown.max(1);
        let answer = call!(client, "route logs", routes.logs(request.clone()))?;
        let mut lines = answer.requests.into_iter().take(shown as usize).map(cells);
        if let format @ Some(_) = args.format.as_deref() {
            let rows = Vec::from_iter(lines.map(|cells| row(REQUESTS, cells)));
            list::print(REQUESTS, &rows, Style { format, quiet: false }, context.out)?;
        } else {
            lines.try_for_each(|cells| context.line(one_line(&cells.join(" ")).trim_end()))?;
        }
        print_notices(if answer.notices == notices { &[] } else { &answer.notices }, context)?;
        if !args.follow {
            return Ok(());
        }
        (shown, request.after, notices) = (u32::MAX, answer.after, answer.notices);
        tokio::time::sleep(POLL).await;
    }
}

fn cells(it: v1::RoutedRequest) -> [String; 9] {
    let duration = format!("{:.1}ms", nanos(it.duration.as_ref()) as f64 / 1e6);
    let (time, status) = (time::rfc3339(it.time.as_ref()), it.status.to_string());
    [time, it.node_hostname, it.client, it.route, it.method, it.path, status, duration, it.task]
}
