//! Facts about the daemon.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, StatusCode};
use serde_json::Value;
use weft_docker_types::json::{
    info::{Info, Manager},
    swarm::{self, Swarm},
    version::{Component, Details, Version},
};
use weft_image::platform::Platform;
use weft_proto::v1;

use crate::{
    Call, Reply,
    query::{MIN_VERSION, VERSION},
    reply,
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
    let details = Details {
        api_version: format!("1.{VERSION}"),
        min_api_version: format!("1.{MIN_VERSION}"),
        go_version: "",
        os: platform.os,
        arch: platform.architecture,
        kernel_version: info.kernel_version,
    };
    let version = engine_version(&info.version);
    let weft = |version| Component { name: "Weft", version, details: None };
    let engine = Component {
        name: "Engine",
        version: Some(version.clone()),
        details: Some(details.clone()),
    };
    let components = vec![engine, weft(Some(info.version))];
    reply::json(Version { platform: weft(None), version, components, details })
}

pub async fn info(call: &Call) -> Reply {
    let mut info = rpc!(call, cluster.info(InfoRequest {})).await?;
    let stored = info.cluster.as_ref().and_then(|spec| spec.swarm_tuning.as_ref());
    info.warnings.extend(stored.and_then(swarm::warning));
    let has_leader = info.raft.as_ref().is_some_and(|raft| !raft.leader.is_empty());
    let mut shown = Info {
        server_version: engine_version(&info.version),
        id: Some(if info.node_id.is_empty() { &info.hostname } else { &info.node_id }.clone()),
        debug: Some(tracing::enabled!(tracing::Level::DEBUG)),
        ..Info::new(info)
    };
    shown.swarm.cluster = Value::Null;
    // Without a leader the call would wait, and the other facts are needed most then.
    if has_leader && let Ok(cluster) = rpc!(call, cluster.inspect(InspectClusterRequest {})).await {
        shown.swarm.cluster = Swarm::for_api(&cluster).into();
        if let Ok(answer) = rpc!(call, nodes.list(ListNodesRequest {})).await {
            shown.swarm.remote_managers = answer.nodes.into_iter().filter_map(manager).collect();
        }
    }
    reply::json(shown)
}

fn manager(node: v1::Node) -> Option<Manager> {
    Some(Manager { node_id: Some(node.id), addr: node.manager?.addr })
}
