//! Joining and leaving a cluster. Files are written in an order that makes the node either a full
//! member or no member after a crash.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::net::TcpListener;
use tonic::{Code, Status};
use weft_manager::{
    ca::{Authority, Subject, join_token},
    manager::{Manager, ManagerConfig, StartError, new_cluster},
};
use weft_model::{
    ClusterId, NodeId, Time,
    command::NewNode,
    object::NodeDescription,
    spec::{NodeSpec, Role},
};
use weft_proto::{
    convert::{
        self,
        status::{self, LOCKED, hinted},
    },
    tls::{
        self, HostPort, Identity, JoinToken, LiveIdentity, NodeKey, OTHER_ROOT, bootstrap_channel,
        seal,
    },
    v1::{
        self, InitRequest, InitResponse, IssueCertificateRequest, IssueCertificateResponse,
        JoinRequest, JoinResponse, RootCertificateRequest, UpdateNodeRequest,
        dispatcher_service_client::DispatcherServiceClient, join_service_client::JoinServiceClient,
        node_service_client::NodeServiceClient,
    },
};

use super::{
    addresses,
    datakeys::DataKeys,
    membership::{AddressSource, Member},
    node::{Joined, Node},
    recovery,
    refusal::{already_a_member, failed, invalid, not_a_member},
    socket,
};

/// Maximum time to wait for the node's session before responding to the user.
const SESSION_DEADLINE: Duration = Duration::from_secs(10);
/// Timeout for each call to the manager when joining.
const JOIN_DEADLINE: Duration = Duration::from_secs(10);
/// Number of attempts per joining step, with the same request ID.
const JOIN_TRIES: u32 = 3;
/// Maximum time to wait for the other managers to remove this one from Raft.
const DEMOTION_DEADLINE: Duration = Duration::from_secs(15);
/// Timeout for notifying the managers about leaving; the node leaves without them.
const NOTIFY_DEADLINE: Duration = Duration::from_secs(5);

/// Creates a cluster with this node as its first manager.
pub async fn init(node: &Arc<Node>, request: InitRequest) -> Result<InitResponse, Status> {
    if request.force_new_cluster {
        return recovery::force_new_cluster(node).await;
    }
    let _changing = node.changing.lock().await;
    check_free(node)?;
    let mut spec = convert::cluster::spec_of_init(&request)
        .map_err(|error| convert::status::invalid(&error))?;
    spec.autolock = request.autolock.then(seal::draw);
    let availability = convert::node::availability_of(request.availability)
        .map_err(|error| convert::status::invalid(&error))?;
    let listen = addresses::listen(&request.listen_addr, node.settings().listen)?;
    let Prepared { description, listener } =
        prepare(node, listen, &request.advertise_addr, &request.data_path_addr).await?;
    let (address, data_path) = (description.address, description.data_path);

    let now = SystemTime::now();
    let cluster_id = ClusterId::from_bytes(rand::random());
    let node_id = NodeId::from_bytes(rand::random());
    let authority = Authority::create(&cluster_id.to_string(), now)
        .map_err(|error| failed("failed to create the certificate authority", &error))?;
    let subject = Subject { role: tls::Role::Manager, node_id: node_id.to_string() };
    let identity = authority
        .issue_identity(&subject, spec.certificate_expiry, now)
        .map_err(|error| failed("failed to create the node's certificate", &error))?;
    let made = Time::default() + now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let cluster = new_cluster(cluster_id, &authority, spec, made);
    let unlock = cluster.spec.autolock;
    keep_keys(node, DataKeys::new(unlock, cluster.meta.version))?;
    let worker_token = join_token(authority.root_pem(), cluster.tokens.worker).to_string();
    let node_spec = NodeSpec {
        role: Role::Manager,
        availability: availability.unwrap_or_default(),
        ..NodeSpec::default()
    };
    let new = NewNode { id: node_id, spec: node_spec, description };
    let member = Member {
        node: node_id,
        cluster: cluster_id,
        number: cluster.next_number,
        role: Role::Manager,
        address,
        data_path,
        managers: vec![address],
        address_chosen: addresses::source(&request.advertise_addr, address.ip()),
        data_path_chosen: addresses::source(&request.data_path_addr, data_path),
        listen,
    };
    create_manager(node, member, identity, listener, async |config| {
        Manager::bootstrap(config, cluster, new).await
    })
    .await?;
    Ok(InitResponse {
        node_id: node_id.to_string(),
        cluster_id: cluster_id.to_string(),
        worker_token,
        addr: address.to_string(),
        unlock_key: unlock.as_ref().map(seal::key_text).unwrap_or_default(),
    })
}

/// Fails if the node is a member of a cluster.
pub(super) fn check_free(node: &Node) -> Result<(), Status> {
    if node.is_locked() {
        return Err(status::locked());
    }
    if node.joined().is_some() { Err(already_a_member()) } else { Ok(()) }
}

/// Makes this node the only manager of the cluster created by `start`, and waits until it is ready.
/// If `start` fails, no files remain.
pub(super) async fn create_manager(
    node: &Arc<Node>,
    member: Member,
    identity: Identity,
    listener: TcpListener,
    start: impl AsyncFnOnce(ManagerConfig) -> Result<Manager, StartError>,
) -> Result<(), Status> {
    save_identity(node, &identity)?;
    let live = LiveIdentity::new(identity);
    let manager = match start(node.manager_config(&member, &live)).await {
        Ok(manager) => manager,
        Err(error) => {
            let _ = node.membership().clear();
            return Err(refused_start(error));
        }
    };
    node.membership().save(&member).map_err(disk_error)?;
    node.enter(member, live, std::future::ready(listener), Some(manager))
        .await
        .map_err(|error| failed("failed to read system information", &error))?;
    wait_for_session(node).await;
    Ok(())
}

/// Resources prepared before the node joins.
pub(super) struct Prepared {
    pub(super) description: NodeDescription,
    pub(super) listener: TcpListener,
}

/// Determines the node's addresses and binds the cluster port, so that errors occur before anything
/// is changed.
pub(super) async fn prepare(
    node: &Arc<Node>,
    listen: Option<SocketAddr>,
    advertised: &str,
    data_path: &str,
) -> Result<Prepared, Status> {
    let bound = addresses::bound(listen, node.settings().listen);
    let address = match only_ip(listen) {
        Some(ip) if advertised.is_empty() => addresses::advertised(&ip.to_string(), bound.port())?,
        Some(_) | None => addresses::advertised(advertised, bound.port())?,
    };
    if only_ip(listen).is_some_and(|ip| ip != address.ip()) {
        return Err(invalid(
            format!("invalid --advertise-addr {address}: this node would only listen on {bound}"),
            "give the same address to --listen-addr and --advertise-addr",
        ));
    }
    addresses::check_family(address, bound)?;
    let data_path = addresses::data_path(data_path, address.ip())?;
    let description = node
        .description(address, data_path, None)
        .map_err(|error| failed("failed to read system information", &error))?;
    let listener = socket::listen(bound).map_err(|error| cannot_listen(bound, &error))?;
    node.membership().clear().map_err(disk_error)?;
    Ok(Prepared { description, listener })
}

/// Returns the IP address of `--listen-addr`, unless it stands for all.
fn only_ip(listen: Option<SocketAddr>) -> Option<IpAddr> {
    listen.map(|address| address.ip()).filter(|ip| !ip.is_unspecified())
}

/// Rejections by the cluster state keep their message.
pub(super) fn refused_start(error: StartError) -> Status {
    match error {
        StartError::Refused(rejected) => convert::status::refused(&rejected),
        StartError::Open(_)
        | StartError::Alone(_)
        | StartError::Recover(_)
        | StartError::Initialize(_)
        | StartError::Write(_)
        | StartError::Stopped => failed("failed to create the cluster", &error),
    }
}

/// Joins an existing cluster.
pub async fn join(node: &Arc<Node>, request: JoinRequest) -> Result<JoinResponse, Status> {
    let _changing = node.changing.lock().await;
    check_free(node)?;
    let token: JoinToken = request.token.parse().map_err(|error| {
        invalid(
            format!("invalid join token: {error}"),
            "get one on a manager: weft cluster join-token worker|manager",
        )
    })?;
    let remote: HostPort = request.remote_addr.parse().map_err(|error| {
        invalid(
            format!("invalid address {:?}: {error}", request.remote_addr),
            "give a manager's address as HOST:2377",
        )
    })?;
    let listen = addresses::listen(&request.listen_addr, node.settings().listen)?;
    let advertised = match request.advertise_addr.as_str() {
        "" if only_ip(listen).is_none() => addresses::source_for_manager(&remote).await,
        given => given.to_owned(),
    };
    let Prepared { description, listener } =
        prepare(node, listen, &advertised, &request.data_path_addr).await?;
    let (address, data_path) = (description.address, description.data_path);
    if address.ip().is_loopback() {
        return Err(invalid(
            format!("invalid --advertise-addr {}: other nodes cannot reach it", address.ip()),
            "give an address of this machine that other nodes can reach",
        ));
    }

    let key = NodeKey::generate().map_err(|error| failed("failed to generate a key", &error))?;
    let csr = key.csr_der().map_err(|error| failed("failed to generate a key", &error))?;
    let channel = bootstrap_channel(&token, &remote);
    let mut client = JoinServiceClient::new(channel);
    let root = with_deadline(&remote, client.root_certificate(RootCertificateRequest {})).await?;
    let root = root.into_inner().certificate;
    // The TLS connection has verified that the manager belongs to the cluster of the token.
    if !token.pins(&root) {
        return Err(invalid(
            "the join token is older than the last rotation of the cluster's root certificate"
                .to_owned(),
            "get a new one on a manager: weft cluster join-token worker|manager",
        ));
    }
    let ask = IssueCertificateRequest {
        token: request.token,
        csr,
        description: Some(convert::node::description(&description)),
        availability: request.availability,
        request_id: format!("join-{:032x}", rand::random::<u128>()),
    };
    let issued = request_certificate(&mut client, &remote, ask).await?;
    let identity = Identity::from_pem(&issued.certificate, &key.pem(), &root)
        .map_err(|error| failed("the issued certificate is invalid", &error))?;
    let mut member = member_of(&issued, address, data_path, &request.remote_addr)?;
    member.listen = listen;
    member.address_chosen = addresses::source(&request.advertise_addr, address.ip());
    member.data_path_chosen = addresses::source(&request.data_path_addr, data_path);
    if member.role == Role::Manager {
        keep_keys(node, DataKeys::new(None, 0))?;
    }
    save_identity(node, &identity)?;
    let live = LiveIdentity::new(identity);
    let manager = match member.role {
        Role::Manager => Some(node.open_manager(&member, &live).await.map_err(|error| {
            Status::failed_precondition(format!("failed to start the manager: {error:#}"))
        })?),
        Role::Worker => None,
    };
    node.membership().save(&member).map_err(disk_error)?;
    let (node_id, role) = (member.node, member.role);
    node.enter(member, live, std::future::ready(listener), manager)
        .await
        .map_err(|error| failed("failed to read system information", &error))?;
    wait_for_session(node).await;
    Ok(JoinResponse { node_id: node_id.to_string(), role: convert::node::role(role).into() })
}

type JoinClient = JoinServiceClient<tonic::transport::Channel>;

/// Retries with the same request ID after a lost response, so that the node joins only once.
async fn request_certificate(
    client: &mut JoinClient,
    remote: &HostPort,
    ask: IssueCertificateRequest,
) -> Result<IssueCertificateResponse, Status> {
    let mut tries = 1;
    loop {
        match with_deadline(remote, client.issue_certificate(ask.clone())).await {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) if status.code() == Code::Unavailable && tries < JOIN_TRIES => tries += 1,
            Err(status) => return Err(status),
        }
    }
}

async fn with_deadline<T>(
    remote: &HostPort,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<tonic::Response<T>, Status> {
    let unreachable = |why: String| {
        hinted(
            Code::Unavailable,
            format!("cannot reach a manager at {remote}: {why}"),
            Some(
                "check that the daemon runs there, that it is a manager, and that its port is open",
            ),
        )
    };
    match tokio::time::timeout(JOIN_DEADLINE, call).await {
        Ok(Err(status)) if causes(&status) == OTHER_ROOT => Err(invalid(
            format!(
                "the root certificate of the cluster at {remote} does not match the join token"
            ),
            "the token belongs to another cluster or is older than the last root certificate rotation; get a new one on \
             a manager: weft cluster join-token worker|manager",
        )),
        Ok(Err(status)) if status.code() == Code::Unavailable || status.code() == Code::Unknown => {
            Err(unreachable(causes(&status)))
        }
        Ok(result) => result,
        Err(_) => Err(unreachable("no answer".to_owned())),
    }
}

/// Returns the message of the innermost cause, because tonic only says "transport error". Each
/// layer repeats the text of the next one, so only the last part is used.
pub(super) fn causes(status: &Status) -> String {
    let mut texts = vec![status.message().to_owned()];
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        texts.push(error.to_string());
        cause = error.source();
    }
    texts.retain(|text| !text.is_empty() && text != "transport error");
    let innermost = texts.pop().unwrap_or_default();
    let said = innermost.rsplit(": ").next().unwrap_or(&innermost);
    said.to_owned()
}

fn member_of(
    issued: &IssueCertificateResponse,
    address: SocketAddr,
    data_path: IpAddr,
    remote: &str,
) -> Result<Member, Status> {
    let unreadable = |_| Status::internal("invalid response from the manager");
    let role = convert::node::role_of(issued.role)
        .map_err(|error| convert::status::invalid(&error))?
        .unwrap_or_default();
    let mut managers: Vec<SocketAddr> =
        issued.managers.iter().filter_map(|peer| peer.addr.parse().ok()).collect();
    if managers.is_empty() {
        managers.extend(remote.parse::<SocketAddr>().ok());
    }
    Ok(Member {
        node: issued.node_id.parse().map_err(unreadable)?,
        cluster: issued.cluster_id.parse().map_err(unreadable)?,
        number: issued.number,
        role,
        address,
        data_path,
        managers,
        address_chosen: AddressSource::default(),
        data_path_chosen: AddressSource::default(),
        listen: None,
    })
}

/// Leaves the cluster and removes all its data from this machine.
pub async fn leave(node: &Arc<Node>, force: bool) -> Result<(), Status> {
    let _changing = node.changing.lock().await;
    let Some(joined) = node.joined() else { return leave_locked(node, force).await };
    let is_copy = node.worker().contact().borrow().copy;
    if let Some(manager) = node.manager() {
        let managers = manager.view();
        let count = managers.nodes().filter(|node| node.spec.role == Role::Manager).count();
        if !force {
            let (what, hint) = if count > 1 {
                (
                    "this node is a manager",
                    "weft node demote self first, or weft cluster leave --force",
                )
            } else {
                (
                    "this node is the last manager: leaving deletes the cluster and its state",
                    "weft cluster leave --force",
                )
            };
            return Err(hinted(Code::FailedPrecondition, what, Some(hint)));
        }
        if count > 1 && !is_copy {
            step_down(node, &manager, &joined.member()).await;
        }
    }
    let managers = node.known_managers();
    node.exit().await;
    node.worker().leave().await;
    // The original of this copied node is still running.
    if !is_copy {
        notify_leave(&joined, managers, force).await;
    }
    node.membership().erase().map_err(disk_error)
}

/// Removes the cluster data of a locked manager. Without its certificate, it cannot notify the
/// other managers.
async fn leave_locked(node: &Arc<Node>, force: bool) -> Result<(), Status> {
    if !node.is_locked() {
        return Err(not_a_member());
    }
    if !force {
        let hint = "if the key is lost: weft cluster leave --force, then weft node rm --force on another manager";
        return Err(hinted(Code::FailedPrecondition, LOCKED, Some(hint)));
    }
    node.worker().leave().await;
    node.membership().erase().map_err(disk_error)?;
    node.set_locked(false);
    Ok(())
}

/// Asks the other managers to remove this one from Raft and waits for it. Fails without a quorum,
/// but then the user has forced the leave.
async fn step_down(node: &Arc<Node>, manager: &Manager, member: &Member) {
    let channel = tls::unix_channel(&node.settings().socket());
    let demote = UpdateNodeRequest {
        node: member.node.to_string(),
        role: Some(v1::Role::Worker.into()),
        request_id: format!("leave-{:032x}", rand::random::<u128>()),
        ..UpdateNodeRequest::default()
    };
    let mut watch = manager.store().watch();
    let out = async {
        if let Err(status) = NodeServiceClient::new(channel).update(demote).await {
            tracing::warn!(
                error = status.message(),
                "failed to demote this manager before leaving"
            );
            return;
        }
        let number = member.number;
        while manager.store().voters().iter().any(|voter| voter.number == number) {
            if watch.changed().await.is_err() {
                return;
            }
        }
    };
    if tokio::time::timeout(DEMOTION_DEADLINE, out).await.is_err() {
        tracing::warn!("leaving the cluster while this manager is still a Raft voter");
    }
}

/// Notifies the managers that no cluster data is left on this node, so that they can release its
/// addresses.
async fn notify_leave(joined: &Joined, managers: Vec<SocketAddr>, force: bool) {
    let own = joined.member().address;
    for manager in managers.into_iter().filter(|manager| *manager != own) {
        let Ok(address) = manager.to_string().parse::<HostPort>() else { continue };
        let mut client = DispatcherServiceClient::new(tls::channel(&joined.identity, &address));
        let told = client.leave(joined.leave_request(force));
        match tokio::time::timeout(NOTIFY_DEADLINE, told).await {
            Ok(Ok(_)) => return,
            Ok(Err(status)) => {
                tracing::warn!(%manager, error = status.message(), "failed to notify the manager before leaving");
            }
            Err(_) => tracing::warn!(%manager, "timed out notifying the manager before leaving"),
        }
    }
}

/// Waits until the node is connected, so that the user's next command succeeds.
async fn wait_for_session(node: &Arc<Node>) {
    let mut contact = node.worker().contact();
    let in_touch = contact.wait_for(|contact| contact.manager.is_some());
    // The node is a member even if it is not connected yet.
    let _ = tokio::time::timeout(SESSION_DEADLINE, in_touch).await;
}

/// Sets the data keys before the node becomes a manager.
pub(super) fn keep_keys(node: &Node, keys: DataKeys) -> Result<(), Status> {
    node.membership().set_data_keys(keys).map_err(disk_error)
}

fn save_identity(node: &Node, identity: &Identity) -> Result<(), Status> {
    node.membership()
        .save_identity(identity)
        .map_err(|error| failed("failed to save the certificate", &error))
}

fn cannot_listen(address: SocketAddr, error: &std::io::Error) -> Status {
    let remedy = if error.kind() == std::io::ErrorKind::AddrNotAvailable {
        "add the address to this host"
    } else {
        "stop the process that uses the port"
    };
    hinted(
        Code::FailedPrecondition,
        format!("cannot listen on {address} for the cluster: {error}"),
        Some(&format!("{remedy}, or give another --listen-addr")),
    )
}

fn disk_error(error: impl std::fmt::Display) -> Status {
    Status::internal(format!("failed to write to the state directory: {error}"))
}
