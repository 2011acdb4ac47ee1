//! `/swarm`

use http::StatusCode;
use serde_json::json;
use weft_client::{client::request_id, docker, protobuf::ProtoDuration};
use weft_proto::v1::{self, Role};

use super::nodes::availability;
use crate::{
    call::Call,
    error::{Error, Result},
    fields::Fields,
    reply::{self, Reply},
    swarm_json::hide,
};

/// The settings of Docker's swarm spec that Weft has.
#[derive(Default)]
pub struct Spec {
    task_history_limit: Option<u32>,
    cert_expiry: Option<ProtoDuration>,
    autolock: Option<bool>,
    /// Certificate and key of the next root; both are empty if the cluster creates them.
    next_root: Option<(String, String)>,
}

pub fn spec(body: &mut Fields<'_>) -> Spec {
    body.only("Name", "default");
    let mut spec = Spec {
        task_history_limit: body
            .within("Orchestration", |part| part.optional("TaskHistoryRetentionLimit")),
        autolock: body.within("EncryptionConfig", |part| part.optional("AutoLockManagers")),
        ..Spec::default()
    };
    body.within("CAConfig", |ca| {
        spec.cert_expiry = ca.nonzero_duration("NodeCertExpiry");
        let root = (ca.text("SigningCACert"), ca.text("SigningCAKey"));
        spec.next_root = (ca.get::<u64>("ForceRotate") > 0 || !root.1.is_empty()).then_some(root);
    });
    spec
}

/// Reads the listen address. Clients send their default, which stands for the daemon's setting.
fn listen_address(body: &mut Fields<'_>) -> String {
    Some(body.text("ListenAddr")).filter(|address| address != "0.0.0.0:2377").unwrap_or_default()
}

async fn token(call: &Call, role: Role, rotate: bool) -> Result<String> {
    let (role, request_id) = (role.into(), request_id());
    Ok(rpc!(call, cluster.join_token(JoinTokenRequest { role, rotate, request_id })).await?.token)
}

pub async fn inspect(call: &Call) -> Reply {
    let cluster = rpc!(call, cluster.inspect(InspectClusterRequest {})).await?;
    let mut value = docker::cluster::inspect(&cluster);
    hide(&mut value["Spec"], &["EncryptOverlays", "KeyRotation", "WireguardPort"]);
    if !call.is_read_only() {
        let worker = token(call, Role::Worker, false).await?;
        let manager = token(call, Role::Manager, false).await?;
        value["JoinTokens"] = json!({"Worker": worker, "Manager": manager});
    }
    reply::json(value)
}

/// Converts the error of `init` or `join`. Scripts recognize a member by these words.
fn not_joined(status: tonic::Status) -> Error {
    if !status.message().contains("already part of a cluster") {
        return status.into();
    }
    let message = "This node is already part of a swarm. To leave it: docker swarm leave";
    Error::new(StatusCode::SERVICE_UNAVAILABLE, message)
}

pub fn init_request(body: &mut Fields<'_>) -> v1::InitRequest {
    let spec = body.within("Spec", spec);
    if spec.next_root.is_some() {
        body.refuse("Spec.CAConfig", "a new cluster creates its own root; rotate it afterwards");
    }
    v1::InitRequest {
        listen_addr: listen_address(body),
        advertise_addr: body.text("AdvertiseAddr"),
        data_path_addr: body.text("DataPathAddr"),
        data_path_port: body.get("DataPathPort"),
        default_addr_pools: body.words("DefaultAddrPool"),
        default_addr_pool_mask_length: body.get("SubnetSize"),
        force_new_cluster: body.get("ForceNewCluster"),
        availability: availability(body),
        autolock: body.get("AutoLockManagers") || spec.autolock == Some(true),
        cert_expiry: spec.cert_expiry,
        task_history_limit: spec.task_history_limit,
        request_id: request_id(),
        ..Default::default()
    }
}

pub async fn init(call: &Call) -> Reply {
    let request = call.read(init_request).await?;
    let answer = call.client().cluster().init(request).await.map_err(not_joined)?;
    reply::json(answer.into_inner().node_id)
}

pub async fn join(call: &Call) -> Reply {
    let read = |body: &mut Fields<'_>| {
        let request = v1::JoinRequest {
            token: body.text("JoinToken"),
            listen_addr: listen_address(body),
            advertise_addr: body.text("AdvertiseAddr"),
            data_path_addr: body.text("DataPathAddr"),
            availability: availability(body),
            ..Default::default()
        };
        (request, body.each("RemoteAddrs", weft_client::args::values::host_port))
    };
    let (request, managers) = call.read(read).await?;
    let mut error = Error::invalid("RemoteAddrs: the address of a manager is required");
    for remote_addr in managers {
        let request = v1::JoinRequest { remote_addr, request_id: request_id(), ..request.clone() };
        match call.client().cluster().join(request).await {
            Ok(_) => return reply::ok(),
            Err(status) => error = not_joined(status),
        }
    }
    Err(error)
}

pub async fn leave(call: &Call) -> Reply {
    let (force, request_id) = (call.query.flag("force"), request_id());
    let left = rpc!(call, cluster.leave(LeaveRequest { force, request_id })).await;
    left.map_err(|status| match status.code() {
        // Docker's status for a manager that needs `force`.
        tonic::Code::FailedPrecondition => {
            Error::new(StatusCode::SERVICE_UNAVAILABLE, Error::from(status).message)
        }
        _ => status.into(),
    })?;
    reply::ok()
}

pub async fn update(call: &Call) -> Reply {
    let Spec { task_history_limit, cert_expiry, autolock, next_root } = call.read(spec).await?;
    let version = call.query.object_version()?;
    rpc!(
        call,
        cluster.update(UpdateClusterRequest {
            task_history_limit,
            cert_expiry,
            autolock,
            version,
            request_id: request_id()
        })
    )
    .await?;
    if let Some((ca_certificate, ca_key)) = next_root {
        let request_id = request_id();
        rpc!(call, cluster.rotate_root(RotateRootRequest { ca_certificate, ca_key, request_id }))
            .await?;
    }
    for (flag, role) in [("rotateWorkerToken", Role::Worker), ("rotateManagerToken", Role::Manager)]
    {
        if call.query.flag(flag) {
            token(call, role, true).await?;
        }
    }
    if call.query.flag("rotateManagerUnlockKey") {
        let request_id = request_id();
        rpc!(call, cluster.unlock_key(UnlockKeyRequest { rotate: true, request_id })).await?;
    }
    reply::ok()
}

pub async fn unlock_key(call: &Call) -> Reply {
    let key = rpc!(call, cluster.unlock_key(UnlockKeyRequest {})).await?.key;
    reply::json(json!({"UnlockKey": key}))
}

pub async fn unlock(call: &Call) -> Reply {
    let key = call.read(|body| body.text("UnlockKey").trim().to_owned()).await?;
    rpc!(call, cluster.unlock(UnlockRequest { key })).await?;
    reply::ok()
}
