//! Facts about the daemon.

use bytes::Bytes;
use http::StatusCode;
use serde_json::{Value, json};
use weft_client::docker;
use weft_image::platform::Platform;
use weft_proto::v1;

use crate::{
    call::Call,
    query::{MIN_VERSION, VERSION},
    reply::{self, Reply, extend},
};

pub fn ping() -> Reply {
    Ok(reply::complete(StatusCode::OK, "text/plain; charset=utf-8", Bytes::from_static(b"OK")))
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
    let mut value = json!({
        "Platform": {"Name": "Weft"},
        "Version": info.version,
        "Components": [{"Name": "Engine", "Version": info.version, "Details": details}],
    });
    extend(&mut value, details);
    reply::json(value)
}

pub async fn info(call: &Call) -> Reply {
    let info = rpc!(call, cluster.info(InfoRequest {})).await?;
    let mut value = docker::cluster::info(&info);
    value["ID"] = if info.node_id.is_empty() { info.hostname } else { info.node_id }.into();
    value["Debug"] = tracing::enabled!(tracing::Level::DEBUG).into();
    value["Swarm"]["Cluster"] = Value::Null;
    // Without a leader the call would wait, and the other facts are needed most then.
    if info.raft.is_some_and(|raft| !raft.leader.is_empty())
        && let Ok(cluster) = rpc!(call, cluster.inspect(InspectClusterRequest {})).await
    {
        value["Swarm"]["Cluster"] = docker::cluster::inspect(&cluster);
        if let Ok(answer) = rpc!(call, nodes.list(ListNodesRequest {})).await {
            value["Swarm"]["RemoteManagers"] = managers(&answer.nodes);
        }
    }
    reply::json(value)
}

fn managers(nodes: &[v1::Node]) -> Value {
    let nodes = nodes.iter().map(|node| docker::node::inspect(node, None));
    nodes
        .filter(|node| node["ManagerStatus"].is_object())
        .map(|node| json!({"NodeID": node["ID"], "Addr": node["ManagerStatus"]["Addr"]}))
        .collect()
}
