//! Processes and resources of containers.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use serde_json::{Map, Value, json};
use tonic::{Code, Status};
use weft_client::request_id;
use weft_docker_types::text::time::rfc3339;
use weft_proto::v1;

use super::containers::get;
use crate::{
    call::Call,
    reply::{self, Reply},
    spec,
};

const STATS_INTERVAL: Duration = Duration::from_secs(1);

pub async fn pause(call: &Call, name: &str) -> Reply {
    let (container, request_id) = (get(call, name).await?.id, request_id());
    rpc!(call, runtime.pause(PauseContainerRequest { container, request_id })).await?;
    reply::no_content()
}

pub async fn unpause(call: &Call, name: &str) -> Reply {
    let (container, request_id) = (get(call, name).await?.id, request_id());
    rpc!(call, runtime.unpause(PauseContainerRequest { container, request_id })).await?;
    reply::no_content()
}

pub async fn rename(call: &Call, name: &str) -> Reply {
    let (container, request_id) = (get(call, name).await?.id, request_id());
    let name = call.query.text("name").trim_start_matches('/').to_owned();
    rpc!(call, runtime.rename(RenameContainerRequest { container, name, request_id })).await?;
    reply::no_content()
}

pub async fn update(call: &Call, name: &str) -> Reply {
    let mut request = call.read(spec::container::update).await?;
    request.container = get(call, name).await?.id;
    call.client().runtime().update(request).await?;
    reply::json(json!({"Warnings": []}))
}

pub async fn top(call: &Call, name: &str) -> Reply {
    let container = get(call, name).await?.id;
    let ps_args = call.query.text("ps_args").split_whitespace().map(String::from).collect();
    let answer = rpc!(call, runtime.top(TopRequest { container, ps_args })).await?;
    let processes: Vec<_> = answer.processes.into_iter().map(|process| process.values).collect();
    reply::json(json!({"Titles": answer.titles, "Processes": processes}))
}

async fn sample(call: &Call, id: &str) -> Result<v1::ContainerStats, Status> {
    let mut answer =
        rpc!(call, runtime.stats(StatsRequest { containers: vec![id.into()] })).await?;
    answer.stats.pop().ok_or_else(|| Status::not_found("the container was removed"))
}

pub async fn stats(call: &Call, name: &str) -> Reply {
    let first = sample(call, &get(call, name).await?.id).await?;
    let initial = format(&first, &v1::ContainerStats::default());
    let later = stream::try_unfold((call.clone(), first), |(call, before)| async move {
        tokio::time::sleep(STATS_INTERVAL).await;
        match sample(&call, &before.id).await {
            Ok(now) => Ok(Some((format(&now, &before), (call, now)))),
            Err(status) if status.code() == Code::NotFound => Ok(None),
            Err(status) => Err(status),
        }
    });
    match (call.query.flag_or_true("stream"), call.query.flag("one-shot")) {
        (true, _) => reply::lines(stream::iter([Ok(initial)]).chain(later)),
        (false, true) => reply::json(initial),
        (false, false) => reply::lines(later.take(1)),
    }
}

fn format(now: &v1::ContainerStats, before: &v1::ContainerStats) -> Value {
    let networks: Map<_, _> =
        now.networks.iter().map(|(name, stats)| (name.clone(), interface(stats))).collect();
    json!({
        "id": now.id,
        "name": format!("/{}", now.name),
        "read": rfc3339(now.time.as_ref()),
        "preread": rfc3339(before.time.as_ref()),
        "cpu_stats": cpu(now),
        "precpu_stats": cpu(before),
        "memory_stats": {
            "usage": now.memory_bytes,
            "limit": now.memory_limit,
            "stats": {"inactive_file": now.memory_inactive_file},
        },
        "pids_stats": {"current": now.pids},
        "blkio_stats": {"io_service_bytes_recursive": [
            {"op": "read", "value": now.block_read_bytes},
            {"op": "write", "value": now.block_written_bytes},
        ]},
        "networks": networks,
    })
}

fn cpu(stats: &v1::ContainerStats) -> Value {
    // Clients use only differences of the time of all CPUs, so the counter may start anywhere.
    let time = stats.time.unwrap_or_default();
    let nanos = i128::from(time.seconds) * 1_000_000_000 + i128::from(time.nanos);
    let system = (nanos * i128::from(stats.online_cpus) % i128::from(i64::MAX)) as i64;
    json!({
        "cpu_usage": {"total_usage": stats.cpu_nanos},
        "system_cpu_usage": system,
        "online_cpus": stats.online_cpus,
    })
}

fn interface(stats: &v1::InterfaceStats) -> Value {
    json!({
        "rx_bytes": stats.rx_bytes, "rx_packets": stats.rx_packets,
        "rx_errors": stats.rx_errors, "rx_dropped": stats.rx_dropped,
        "tx_bytes": stats.tx_bytes, "tx_packets": stats.tx_packets,
        "tx_errors": stats.tx_errors, "tx_dropped": stats.tx_dropped,
    })
}
