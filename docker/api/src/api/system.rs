//! Facts about the daemon.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, StatusCode};
use serde_json::{Value, json};
use weft_docker_types::json as docker;
use weft_image::platform::Platform;
use weft_proto::v1;

use crate::{
    call::Call,
    query::{MIN_VERSION, VERSION},
    reply::{self, Reply, extend},
};

/// Maximum time that a ping waits for the state of the swarm.
const PING_TIME: Duration = Duration::from_secs(1);

/// Returns the version for clients, which compare it with the oldest Docker that they support: the
/// release of Docker with this API version, and Weft's own as build metadata.
fn engine_version(weft: &str) -> String {
    format!("25.0.0+weft.{weft}")
}

pub async fn ping(call: &Call) -> Reply {
    let body = Bytes::from_static(b"OK");
    let mut response = reply::complete(StatusCode::OK, "text/plain; charset=utf-8", body);
    let info = tokio::time::timeout(PING_TIME, rpc!(call, cluster.info(InfoRequest {}))).await;
    let swarm = info.ok().and_then(Result::ok).map(|info| match info {
        _ if info.locked => "locked",
        _ if info.is_manager => "active/manager",
        _ if info.cluster_active => "active/worker",
        _ => "inactive",
    });
    let headers =
        [("cache-control", "no-cache, no-store, must-revalidate"), ("pragma", "no-cache")];
    for (name, value) in headers.into_iter().chain(swarm.map(|state| ("swarm", state))) {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Ok(response)
}

pub async fn version(call: &Call) -> Reply {
    let info = rpc!(call, cluster.info(InfoRequest {})).await?;
    let platform = Platform::host();
    let details = json!({
        "ApiVersion": format!("1.{VERSION}"),
        "MinAPIVersion": format!("1.{MIN_VERSION}"),
        "GoVersion": "",
        "Os": platform.os,
        "Arch": platform.architecture,
        "KernelVersion": info.kernel_version,
    });
    let version = engine_version(&info.version);
    let mut value = json!({
        "Platform": {"Name": "Weft"},
        "Version": version,
        "Components": [
            {"Name": "Engine", "Version": version, "Details": details},
            {"Name": "Weft", "Version": info.version},
        ],
    });
    extend(&mut value, details);
    reply::json(value)
}

pub async fn info(call: &Call) -> Reply {
    let mut info = rpc!(call, cluster.info(InfoRequest {})).await?;
    let stored = info.cluster.as_ref().and_then(|spec| spec.swarm_tuning.as_ref());
    info.warnings.extend(stored.and_then(docker::swarm::warning));
    let mut value = docker::cluster::info(&info);
    value["ServerVersion"] = engine_version(&info.version).into();
    value["ID"] = if info.node_id.is_empty() { info.hostname } else { info.node_id }.into();
    value["Debug"] = tracing::enabled!(tracing::Level::DEBUG).into();
    value["Swarm"]["Cluster"] = Value::Null;
    // Without a leader the call would wait, and the other facts are needed most then.
    if info.raft.is_some_and(|raft| !raft.leader.is_empty())
        && let Ok(cluster) = rpc!(call, cluster.inspect(InspectClusterRequest {})).await
    {
        value["Swarm"]["Cluster"] = docker::swarm::Swarm::for_api(&cluster).into();
        if let Ok(answer) = rpc!(call, nodes.list(ListNodesRequest {})).await {
            value["Swarm"]["RemoteManagers"] = managers(&answer.nodes);
        }
    }
    reply::json(value)
}

fn managers(nodes: &[v1::Node]) -> Value {
    let nodes = nodes.iter().map(|node| Value::from(docker::node::Node::new(node, None)));
    nodes
        .filter(|node| node["ManagerStatus"].is_object())
        .map(|node| json!({"NodeID": node["ID"], "Addr": node["ManagerStatus"]["Addr"]}))
        .collect()
}
