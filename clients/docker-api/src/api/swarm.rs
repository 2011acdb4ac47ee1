//! `/swarm`

use std::net::{IpAddr, SocketAddr};

use http::StatusCode;
use tonic::{Code, Status};
use weft_client::request_id;
use weft_docker_types::{
    json::{
        node::parse_availability,
        swarm::{self, JoinTokens, Overlays, Settings, Swarm, SwarmSpec},
    },
    objects,
    report::Report,
    values,
};
use weft_proto::{
    convert::{details::reason_of, reason::Reason, status::has_no_cluster},
    v1::{self, Role},
};

use crate::{
    Call, Reply,
    error::{Error, Result, message, needs_manager},
    reply, words,
};

objects! {
    pub struct InitRequest: Read {
        "Spec" spec: SwarmSpec,
        "" node: NewNode [flatten],
        "DataPathPort" data_path_port: u32,
        "DefaultAddrPool" pools: Vec<String>,
        "SubnetSize" subnet_size: u32,
        "ForceNewCluster" force: bool,
        "AutoLockManagers" autolock: bool,
    }

    struct JoinRequest: Read {
        "JoinToken" token: String,
        "" node: NewNode [flatten],
        "RemoteAddrs" managers: Vec<String>,
    }

    /// The settings of the node that creates or joins a cluster.
    pub struct NewNode: Read {
        "ListenAddr" listen: Option<String>,
        "AdvertiseAddr" advertise: String,
        "DataPathAddr" data_path: String,
        "Availability" availability: String,
    }

    struct UnlockKey: Read {
        "UnlockKey" key: String,
    }
}

impl InitRequest {
    pub fn into_proto(self, report: &mut Report) -> v1::InitRequest {
        let Self { spec, node, data_path_port, pools, subnet_size, force, autolock } = self;
        let Settings { task_history_limit, cert_expiry, autolock: in_spec, next_root, tuning } =
            spec.into_settings(report);
        if next_root.is_some() {
            report.refuse(
                "Spec.CAConfig",
                "a new cluster creates its own root; rotate it afterwards",
            );
        }
        let ([listen_addr, advertise_addr, data_path_addr], availability) = node.check(report);
        v1::InitRequest {
            listen_addr,
            advertise_addr,
            data_path_addr,
            data_path_port,
            default_addr_pools: pools,
            default_addr_pool_mask_length: subnet_size,
            force_new_cluster: force,
            availability,
            autolock: autolock || in_spec == Some(true),
            cert_expiry,
            task_history_limit,
            swarm_tuning: Some(tuning),
            create_ingress: true,
            request_id: request_id(),
            // Docker does not have these.
            public_addr: String::new(),
            encrypt_overlays: false,
            allow_faults: false,
            wireguard_port: 0,
            key_rotation: None,
        }
    }
}

impl JoinRequest {
    /// Returns a request for each manager.
    fn into_proto(self, report: &mut Report) -> Vec<v1::JoinRequest> {
        let Self { token, node, managers } = self;
        let ([listen, advertise, data_path], availability) = node.check(report);
        let request = |remote_addr| v1::JoinRequest {
            proxy: None,
            token: token.clone(),
            remote_addr,
            listen_addr: listen.clone(),
            advertise_addr: advertise.clone(),
            data_path_addr: data_path.clone(),
            public_addr: String::new(),
            availability,
            request_id: request_id(),
        };
        report.each("RemoteAddrs", &managers, values::host_port).into_iter().map(request).collect()
    }
}

impl NewNode {
    /// Returns the addresses for listening, advertising and the data path, and the availability.
    fn check(self, report: &mut Report) -> ([String; 3], i32) {
        let Self { listen, advertise, data_path, availability } = self;
        if listen.as_deref() == Some("") {
            report.refuse("ListenAddr", "invalid empty address; the default is 0.0.0.0:2377");
        }
        // Clients send their default, which stands for the daemon's setting.
        let listen = listen.filter(|address| address != "0.0.0.0:2377").unwrap_or_default();
        for (key, what, text) in [
            ("AdvertiseAddr", "advertise address", &advertise),
            ("DataPathAddr", "data path address", &data_path),
        ] {
            let ip =
                text.parse::<IpAddr>().or_else(|_| text.parse::<SocketAddr>().map(|it| it.ip()));
            if ip.is_ok_and(|ip| ip.is_unspecified()) {
                let reason = format!("{what} must be a non-zero IP address or a network interface");
                report.refuse(key, &reason);
            }
        }
        ([listen, advertise, data_path], parse_availability(&availability, report).into())
    }
}

/// The responses to `init` and `update` have no place for warnings; `/info` has this one, too.
fn log_warning(tuning: &v1::SwarmTuning) {
    if let Some(warning) = swarm::warning(tuning) {
        tracing::warn!("{warning}");
    }
}

async fn token(call: &Call, role: Role, rotate: bool) -> Result<String> {
    let role = role.into();
    Ok(change!(call, cluster.join_token(JoinTokenRequest { role, rotate })).await?.token)
}

pub async fn inspect(call: &Call) -> Reply {
    let cluster = rpc!(call, cluster.inspect(InspectClusterRequest {})).await?;
    let mut swarm = Swarm::for_api(&cluster);
    // Clients would send these back, and this API cannot change them.
    swarm.spec.overlays = Overlays::default();
    if !call.is_read_only() {
        let worker = token(call, Role::Worker, false).await?;
        let manager = token(call, Role::Manager, false).await?;
        swarm.join_tokens = Some(JoinTokens { worker, manager });
    }
    reply::json(swarm)
}

/// Converts the error of `init` or `join`.
fn not_joined(status: Status) -> Error {
    match reason_of(&status) {
        Some(Reason::AlreadyAMember) => unavailable(status),
        Some(Reason::AddressInUse) => {
            Error::from(status).begin_with("bind: address already in use")
        }
        _ => status.into(),
    }
}

/// Returns the error for a node that is in the wrong state, with Docker's status.
fn unavailable(status: Status) -> Error {
    Error::new(StatusCode::SERVICE_UNAVAILABLE, Error::from(status).message)
}

pub async fn init(call: &Call) -> Reply {
    let request = call.body(InitRequest::into_proto).await?;
    let tuning = request.swarm_tuning.clone().unwrap_or_default();
    let answer = call.client().cluster().init(request).await.map_err(not_joined)?;
    log_warning(&tuning);
    reply::json(answer.into_inner().node_id)
}

pub async fn join(call: &Call) -> Reply {
    let read =
        |body: JoinRequest, report: &mut Report| (body.token.is_empty(), body.into_proto(report));
    let (lacks_token, requests) = call.body(read).await?;
    if lacks_token {
        return Err(Error::invalid(words::NO_TOKEN));
    }
    let mut error = Error::invalid("RemoteAddrs: the address of a manager is required");
    for request in requests {
        match call.client().cluster().join(request).await {
            Ok(_) => return reply::ok(),
            Err(status) => error = not_joined(status),
        }
    }
    Err(error)
}

pub async fn leave(call: &Call) -> Reply {
    let force = call.query.consent("force")?;
    let left = change!(call, cluster.leave(LeaveRequest { force })).await;
    left.map_err(|status| match status.code() {
        _ if has_no_cluster(&status) => {
            Error::new(StatusCode::SERVICE_UNAVAILABLE, "This node is not part of a swarm")
        }
        _ if reason_of(&status) == Some(Reason::Locked) => {
            Error::new(StatusCode::SERVICE_UNAVAILABLE, message(&status))
                .begin_with("Swarm is encrypted and locked.")
        }
        // A manager needs `force`.
        Code::FailedPrecondition => unavailable(status),
        _ => status.into(),
    })?;
    reply::ok()
}

pub async fn update(call: &Call) -> Reply {
    let Settings { task_history_limit, cert_expiry, autolock, next_root, tuning } =
        call.body(|spec: SwarmSpec, report| spec.into_settings(report)).await?;
    let version = call.query.object_version()?;
    change!(
        call,
        cluster.update(UpdateClusterRequest {
            task_history_limit,
            cert_expiry,
            autolock,
            swarm_tuning: Some(tuning.clone()),
            version
        })
    )
    .await?;
    log_warning(&tuning);
    if let Some((ca_certificate, ca_key)) = next_root {
        change!(call, cluster.rotate_root(RotateRootRequest { ca_certificate, ca_key })).await?;
    }
    for (flag, role) in [("rotateWorkerToken", Role::Worker), ("rotateManagerToken", Role::Manager)]
    {
        if call.query.flag(flag) {
            token(call, role, true).await?;
        }
    }
    if call.query.flag("rotateManagerUnlockKey") {
        change!(call, cluster.unlock_key(UnlockKeyRequest { rotate: true })).await?;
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
    reply::json(UnlockKey { key })
}

pub async fn unlock(call: &Call) -> Reply {
    let key = call.body(|UnlockKey { key }, _| key.trim().to_owned()).await?;
    rpc!(call, cluster.unlock(UnlockRequest { key })).await?;
    reply::ok()
}
