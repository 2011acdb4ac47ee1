//! The counts and the last requests of this node's edge.

use tonic::Status;
use weft_edge::{BUCKETS, Client, ClientError, Counts, Entry, Probe, Selection};
use weft_model::error::chain;
use weft_proto::{convert::value, v1};

pub(super) async fn stats(edge: &Client) -> Result<v1::EdgeStatsResponse, Status> {
    let routes = edge.counts().await.map_err(unavailable)?.into_iter().map(|it| {
        let recent = counts(&it.recent);
        let stats = v1::RouteStats {
            recent: Some(recent),
            abandoned: it.recent.abandoned,
            waiting: it.waiting,
            requests_per_second: recent.requests as f64 / it.span.as_secs_f64().max(1.0),
            times: BUCKETS.into_iter().zip(it.recent.times).collect(),
            total: Some(counts(&it.total)),
            tasks: it.tasks.into_iter().map(|(id, it)| (id, counts(&it))).collect(),
        };
        (it.route, stats)
    });
    Ok(v1::EdgeStatsResponse { routes: routes.collect() })
}

fn counts(Counts { classes, .. }: &Counts) -> v1::RequestCounts {
    v1::RequestCounts {
        requests: classes.iter().sum(),
        client_errors: classes[3],
        errors: classes[4],
    }
}

pub(super) async fn logs(
    edge: &Client,
    request: v1::RouteLogsRequest,
) -> Result<v1::RouteLogsResponse, Status> {
    let wanted = Selection {
        routes: request.routes,
        after: request.since.and_then(|time| time.try_into().ok()),
        min_status: request.min_status.try_into().unwrap_or(u16::MAX),
        tail: request.tail as usize,
        sample: request.sample,
    };
    edge.requests(wanted).await.map(to_wire).map_err(unavailable)
}

pub(super) async fn probe(
    edge: &Client,
    request: v1::EdgeProbeRequest,
) -> Result<v1::RouteLogsResponse, Status> {
    let v1::EdgeProbeRequest { route, tasks } = request;
    edge.probe(Probe { route, tasks }).await.map(to_wire).map_err(unavailable)
}

fn to_wire(entries: Vec<Entry>) -> v1::RouteLogsResponse {
    let requests = entries.into_iter().rev().map(|it| {
        let (method, path) = it.line.split_once(' ').unwrap_or_default();
        v1::RoutedRequest {
            time: Some(it.time.into()),
            node_hostname: String::new(),
            route: it.route,
            client: it.client.to_string(),
            method: method.to_owned(),
            path: path.to_owned(),
            status: it.status.into(),
            duration: Some(value::duration(it.duration)),
            task: it.task.unwrap_or_default(),
        }
    });
    v1::RouteLogsResponse { requests: requests.collect(), ..Default::default() }
}

fn unavailable(error: ClientError) -> Status {
    Status::unavailable(chain(&error))
}
