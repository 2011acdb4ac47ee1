//! `/swarm`

use std::net::{IpAddr, SocketAddr};

use http::StatusCode;
use serde_json::{Value, json};
use tonic::{Code, Status};
use weft_client::{request_id, status::has_no_cluster};
use weft_docker_types::{json as docker, protobuf::ProtoDuration};
use weft_proto::{
    convert::{details::reason_of, status::LOCKED},
    v1::{self, Role},
};

use super::nodes::availability;
use crate::{
    call::Call,
    error::{Error, Result, needs_manager},
    fields::Fields,
    reply::{self, Reply},
    swarm_json::hide,
    tuning, words,
};

/// The settings of Docker's swarm spec that Weft has or stores.
#[derive(Default)]
pub struct Spec {
    task_history_limit: Option<u32>,
    cert_expiry: Option<ProtoDuration>,
    autolock: Option<bool>,
    /// Certificate and key of the next root; both are empty if the cluster creates them.
    next_root: Option<(String, String)>,
    tuning: v1::SwarmTuning,
}

pub fn spec(body: &mut Fields<'_>) -> Spec {
    let mut spec = Spec {
        task_history_limit: body
            .within("Orchestration", |part| part.optional("TaskHistoryRetentionLimit")),
        autolock: body.within("EncryptionConfig", |part| part.optional("AutoLockManagers")),
        tuning: tuning::read(body),
        ..Spec::default()
    };
    body.within("CAConfig", |ca| {
        spec.cert_expiry = ca.nonzero_duration("NodeCertExpiry");
        tuning::read_authorities(ca, &mut spec.tuning);
        let root = (ca.text("SigningCACert"), ca.text("SigningCAKey"));
        spec.next_root = (ca.get::<u64>("ForceRotate") > 0 || !root.1.is_empty()).then_some(root);
    });
    spec
}

/// Reads the listen address. Clients send their default, which stands for the daemon's setting.
fn listen_address(body: &mut Fields<'_>) -> String {
    let address = body.optional::<String>("ListenAddr");
    if address.as_deref() == Some("") {
        body.refuse("ListenAddr", "invalid empty address; the default is 0.0.0.0:2377");
    }
    address.filter(|address| address != "0.0.0.0:2377").unwrap_or_default()
}

/// Reads an address at which other nodes reach this one; `what` is Docker's name for it.
fn own_address(body: &mut Fields<'_>, key: &str, what: &str) -> String {
    let check = |text: &str| {
        let ip = text.parse::<IpAddr>().or_else(|_| text.parse::<SocketAddr>().map(|it| it.ip()));
        match ip.is_ok_and(|ip| ip.is_unspecified()) {
            true => Err(format!("{what} must be a non-zero IP address or a network interface")),
            false => Ok(text.to_owned()),
        }
    };
    body.parsed(key, check).unwrap_or_default()
}

/// The responses to `init` and `update` have no place for warnings; `/info` has this one, too.
fn log_warning(tuning: &v1::SwarmTuning) {
    if let Some(warning) = tuning::warning(tuning) {
        tracing::warn!("{warning}");
    }
}

pub fn format(answer: &v1::InspectClusterResponse) -> Value {
    let mut value = docker::cluster::inspect(answer);
    let spec = answer.cluster.as_ref().and_then(|cluster| cluster.spec.as_ref());
    let stored = spec.and_then(|spec| spec.swarm_tuning.clone());
    tuning::show(&stored.unwrap_or_default(), &mut value["Spec"]);
    value
}

async fn token(call: &Call, role: Role, rotate: bool) -> Result<String> {
    let (role, request_id) = (role.into(), request_id());
    Ok(rpc!(call, cluster.join_token(JoinTokenRequest { role, rotate, request_id })).await?.token)
}

pub async fn inspect(call: &Call) -> Reply {
    let cluster = rpc!(call, cluster.inspect(InspectClusterRequest {})).await?;
    let mut value = format(&cluster);
    hide(&mut value["Spec"], &["EncryptOverlays", "KeyRotation", "WireguardPort"]);
    if !call.is_read_only() {
        let worker = token(call, Role::Worker, false).await?;
        let manager = token(call, Role::Manager, false).await?;
        value["JoinTokens"] = json!({"Worker": worker, "Manager": manager});
    }
    reply::json(value)
}

/// Converts the error of `init` or `join`.
fn not_joined(status: Status) -> Error {
    match reason_of(&status).as_deref() {
        Some("ALREADY_A_MEMBER") => unavailable(status),
        Some("ADDRESS_IN_USE") => Error::from(status).begin_with("bind: address already in use"),
        _ => status.into(),
    }
}

/// Returns the error for a node that is in the wrong state, with Docker's status.
fn unavailable(status: Status) -> Error {
    Error::new(StatusCode::SERVICE_UNAVAILABLE, Error::from(status).message)
}

pub fn init_request(body: &mut Fields<'_>) -> v1::InitRequest {
    let spec = body.within("Spec", spec);
    if spec.next_root.is_some() {
        body.refuse("Spec.CAConfig", "a new cluster creates its own root; rotate it afterwards");
    }
    v1::InitRequest {
        listen_addr: listen_address(body),
        advertise_addr: own_address(body, "AdvertiseAddr", "advertise address"),
        data_path_addr: own_address(body, "DataPathAddr", "data path address"),
        data_path_port: body.get("DataPathPort"),
        default_addr_pools: body.words("DefaultAddrPool"),
        default_addr_pool_mask_length: body.get("SubnetSize"),
        force_new_cluster: body.get("ForceNewCluster"),
        availability: availability(body),
        autolock: body.get("AutoLockManagers") || spec.autolock == Some(true),
        cert_expiry: spec.cert_expiry,
        task_history_limit: spec.task_history_limit,
        swarm_tuning: Some(spec.tuning),
        create_ingress: true,
        request_id: request_id(),
        ..Default::default()
    }
}

pub async fn init(call: &Call) -> Reply {
    let request = call.read(init_request).await?;
    let tuning = request.swarm_tuning.clone().unwrap_or_default();
    let answer = call.client().cluster().init(request).await.map_err(not_joined)?;
    log_warning(&tuning);
    reply::json(answer.into_inner().node_id)
}

pub async fn join(call: &Call) -> Reply {
    let read = |body: &mut Fields<'_>| {
        let request = v1::JoinRequest {
            token: body.text("JoinToken"),
            listen_addr: listen_address(body),
            advertise_addr: own_address(body, "AdvertiseAddr", "advertise address"),
            data_path_addr: own_address(body, "DataPathAddr", "data path address"),
            availability: availability(body),
            ..Default::default()
        };
        (request, body.each("RemoteAddrs", weft_docker_types::values::host_port))
    };
    let (request, managers) = call.read(read).await?;
    if request.token.is_empty() {
        return Err(Error::invalid(words::NO_TOKEN));
    }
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
        _ if has_no_cluster(&status) => {
            Error::new(StatusCode::SERVICE_UNAVAILABLE, "This node is not part of a swarm")
        }
        _ if status.message() == LOCKED => {
            unavailable(status).begin_with("Swarm is encrypted and locked.")
        }
        // A manager needs `force`.
        Code::FailedPrecondition => unavailable(status),
        _ => status.into(),
    })?;
    reply::ok()
}

pub async fn update(call: &Call) -> Reply {
    let Spec { task_history_limit, cert_expiry, autolock, next_root, tuning } =
        call.read(spec).await?;
    let version = call.query.object_version()?;
    rpc!(
        call,
        cluster.update(UpdateClusterRequest {
            task_history_limit,
            cert_expiry,
            autolock,
            swarm_tuning: Some(tuning.clone()),
            version,
            request_id: request_id()
        })
    )
    .await?;
    log_warning(&tuning);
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
    let key = match rpc!(call, cluster.unlock_key(UnlockKeyRequest {})).await {
        Ok(answer) => answer.key,
        // Autolock is off.
        Err(status) if status.code() == Code::FailedPrecondition && !needs_manager(&status) => {
            String::new()
        }
        Err(status) => return Err(status.into()),
    };
    reply::json(json!({"UnlockKey": key}))
}

pub async fn unlock(call: &Call) -> Reply {
    let key = call.read(|body| body.text("UnlockKey").trim().to_owned()).await?;
    rpc!(call, cluster.unlock(UnlockRequest { key })).await?;
    reply::ok()
}
