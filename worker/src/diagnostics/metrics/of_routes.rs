//! Metrics of the requests at this node's edge.

use std::{path::Path, time::Duration};

use weft_edge::{BUCKETS, Client, RouteCounts};

use super::family::{Family, Series, Unit, counters, gauges};
use crate::network::durations::Histogram;

/// An edge that hangs must not fail the whole scrape.
const PATIENCE: Duration = Duration::from_secs(1);

pub async fn families(run_dir: &Path) -> [Family; 4] {
    let asked = tokio::time::timeout(PATIENCE, Client::new(run_dir).counts()).await;
    let routes = asked.ok().and_then(Result::ok).unwrap_or_default();
    let requests = routes.iter().flat_map(|RouteCounts { route, total, .. }| {
        let labels = |class| vec![("route", route.clone()), ("code", format!("{class}xx"))];
        (1..).map(labels).zip(total.classes)
    });
    let bound = |millis| if millis == u32::MAX { f64::MAX } else { f64::from(millis) / 1e3 };
    let times = routes.iter().map(|RouteCounts { route, total, .. }| {
        let buckets = BUCKETS.map(bound).into_iter().zip(total.times).collect();
        (vec![("route", route.clone())], Histogram { buckets, sum: total.micros as f64 / 1e6 })
    });
    [
        counters(
            "route_requests",
            "Requests to a route at this node, by class of status",
            requests,
        ),
        counters(
            "route_abandoned_requests",
            "Requests to a route whose clients left before the answer",
            routes
                .iter()
                .map(|counts| (vec![("route", counts.route.clone())], counts.total.abandoned)),
        ),
        gauges(
            "route_waiting_requests",
            "Requests to a route that have been waiting for more than a second",
            routes
                .iter()
                .map(|counts| (vec![("route", counts.route.clone())], counts.waiting as f64)),
        ),
        Family {
            name: "route_response",
            help: "Time until the head of a route's response",
            unit: Some(Unit::Seconds),
            series: Series::Histogram(times.collect()),
        },
    ]
}
