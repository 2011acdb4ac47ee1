//! Creating, joining and leaving a cluster. Files are written in an order that makes the node
//! either a full member or no member after a crash.

mod deadline;
mod greeting;
mod join;
mod leave;
mod start;

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::net::TcpListener;
use tonic::{Code, Status};
use weft_identity::{Identity, LiveIdentity, seal};
use weft_manager::{
    ManagerConfig,
    ca::{Authority, Subject, join_token},
    manager::{Manager, StartError, new_cluster},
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
        reason::Reason,
        status::{self, hinted},
    },
    v1::{InitRequest, InitResponse},
};

use super::{
    addresses::{Asked, OwnAddresses, asked},
    datakeys::DataKeys,
    membership::Member,
    node::Node,
    refusal::{already_a_member, failed},
    socket,
};

pub use join::join;
pub use leave::leave;
pub use start::{start, unlock};

/// Maximum time to wait for the node's session before responding to the user.
const SESSION_DEADLINE: Duration = Duration::from_secs(10);

pub async fn init(node: &Arc<Node>, request: InitRequest) -> Result<InitResponse, Status> {
    let _changing = node.changing.lock().await;
    check_free(node)?;
    let mut spec = convert::cluster::spec_of_init(&request)
        .map_err(|error| convert::status::invalid(&error))?;
    spec.autolock = request.autolock.then(seal::draw);
    let availability = convert::node::availability_of(request.availability)
        .map_err(|error| convert::status::invalid(&error))?;
    let Prepared { own, listener } = prepare(node, asked!(request), None)?;
    let description = describe(node, &own)?;
    let (address, private_addr) = (description.address, convert::node::private_addr(&description));

    let now = SystemTime::now();
    let cluster_id = ClusterId::from_bytes(rand::random());
    let node_id = NodeId::from_bytes(rand::random());
    let authority = Authority::create(&cluster_id.to_string(), now)
        .map_err(|error| failed("failed to create the certificate authority", &error))?;
    let identity = manager_identity(&authority, node_id, spec.certificate_expiry, now)?;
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
    let member = own.member(node_id, cluster_id, cluster.next_number, Role::Manager);
    create_manager(node, member, identity, listener, async |config| {
        Manager::bootstrap(config, cluster, new).await
    })
    .await?;
    // The cluster exists even without the network, which the first published port then creates.
    if let Some(manager) = node.manager().filter(|_| request.create_ingress)
        && let Err(status) = weft_manager::api::cluster::create_ingress(&manager).await
    {
        tracing::warn!(error = status.message(), "failed to create the ingress network");
    }
    Ok(InitResponse {
        node_id: node_id.to_string(),
        warnings: Vec::new(),
        cluster_id: cluster_id.to_string(),
        worker_token,
        addr: address.to_string(),
        private_addr,
        unlock_key: unlock.as_ref().map(seal::key_text).unwrap_or_default(),
    })
}

/// Issues the certificate of a cluster's only manager.
pub(super) fn manager_identity(
    authority: &Authority,
    node: NodeId,
    lifetime: Duration,
    now: SystemTime,
) -> Result<Identity, Status> {
    let subject = Subject { role: weft_identity::Role::Manager, node_id: node.to_string() };
    let identity = authority.issue_identity(&subject, lifetime, now);
    identity.map_err(|error| failed("failed to create the node's certificate", &error))
}

/// Fails if the node is a member of a cluster.
pub(super) fn check_free(node: &Node) -> Result<(), Status> {
    if node.is_locked() {
        return Err(status::locked());
    }
    if node.joined().is_some() { Err(already_a_member()) } else { Ok(()) }
}

/// Makes this node the only manager of the cluster created by `open`, and waits until it is ready.
/// If `open` fails, no files remain.
pub(super) async fn create_manager(
    node: &Arc<Node>,
    member: Member,
    identity: Identity,
    listener: TcpListener,
    open: impl AsyncFnOnce(ManagerConfig) -> Result<Manager, StartError>,
) -> Result<(), Status> {
    save_identity(node, &identity)?;
    let live = LiveIdentity::new(identity);
    let manager = match open(node.manager_config(&member, &live)).await {
        Ok(manager) => manager,
        Err(error) => {
            let _ = node.membership().clear();
            return Err(refused_start(error));
        }
    };
    node.membership().save(&member).map_err(disk_error)?;
    start::enter(node, member, live, std::future::ready(listener), Some(manager))
        .await
        .map_err(|error| failed("failed to read system information", &error))?;
    wait_for_session(node).await;
    Ok(())
}

/// Resources prepared before the node joins.
pub(super) struct Prepared {
    pub(super) own: OwnAddresses,
    pub(super) listener: TcpListener,
}

/// Determines the node's addresses and binds the cluster port, so that errors occur before anything
/// is changed.
pub(super) fn prepare(
    node: &Node,
    asked: Asked<'_>,
    detected: Option<IpAddr>,
) -> Result<Prepared, Status> {
    if node.membership().exists() {
        return Err(convert::status::hinted(
            tonic::Code::FailedPrecondition,
            "the state directory belongs to a cluster that this daemon has not loaded",
            Some("restart the daemon"),
        ));
    }
    let own = OwnAddresses::choose(asked, node.settings().listen, detected)?;
    let listener = socket::listen(own.bound).map_err(|error| cannot_listen(own.bound, &error))?;
    node.membership().clear().map_err(disk_error)?;
    Ok(Prepared { own, listener })
}

/// Describes a node that has no certificate yet.
fn describe(node: &Node, own: &OwnAddresses) -> Result<NodeDescription, Status> {
    node.description(own.local, own.public, own.closure, None)
        .map_err(|error| failed("failed to read system information", &error))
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

/// Waits until the node is connected, so that the user's next command succeeds.
async fn wait_for_session(node: &Arc<Node>) {
    let mut session_status = node.worker().session_status();
    let in_touch = session_status.wait_for(|session_status| session_status.manager.is_some());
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
    let status = hinted(
        Code::FailedPrecondition,
        format!("cannot listen on {address} for the cluster: {error}"),
        Some(&format!("{remedy}, or give another --listen-addr")),
    );
    match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            convert::details::with_reason(status, Reason::AddressInUse)
        }
        _ => status,
    }
}

fn disk_error(error: impl std::fmt::Display) -> Status {
    Status::internal(format!("failed to write to the state directory: {error}"))
}
