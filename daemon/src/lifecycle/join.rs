//! Joining a cluster with a token.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use tonic::{Code, Status};
use weft_model::spec::Role;
use weft_proto::{
    convert::{self, details::with_reason, status::hinted},
    tls::{HostPort, Identity, JoinToken, LiveIdentity, NodeKey, OTHER_ROOT, bootstrap_channel},
    v1::{
        IssueCertificateRequest, IssueCertificateResponse, JoinRequest, JoinResponse,
        RootCertificateRequest, join_service_client::JoinServiceClient,
    },
};

use super::{
    Prepared, check_free, disk_error, keep_keys, only_ip, prepare, save_identity, wait_for_session,
};
use crate::{
    addresses,
    datakeys::DataKeys,
    membership::{AddressSource, Member},
    node::Node,
    refusal::{causes, failed, invalid},
};

/// Timeout for each call to the manager when joining.
const JOIN_DEADLINE: Duration = Duration::from_secs(10);
/// Number of attempts per joining step, with the same request ID.
const JOIN_TRIES: u32 = 3;
/// Maximum time for which a new manager waits for its vote.
const VOTE_DEADLINE: Duration = Duration::from_secs(10);
const VOTE_POLL: Duration = Duration::from_millis(10);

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
    let mut warnings = Vec::new();
    if role == Role::Manager
        && tokio::time::timeout(VOTE_DEADLINE, wait_for_vote(node)).await.is_err()
    {
        warnings.push(format!(
            "this manager has no vote after {VOTE_DEADLINE:?}; check that the other managers can reach \
             {address}, and run weft doctor"
        ));
    }
    let role = convert::node::role(role).into();
    Ok(JoinResponse { node_id: node_id.to_string(), role, warnings })
}

/// Waits until the leader has committed this manager as a voter. Before that, the cluster does not
/// tolerate the failures that the number of its managers suggests.
async fn wait_for_vote(node: &Node) {
    // A node that is demoted meanwhile has no manager.
    while let Some(status) = node.manager().map(|manager| manager.store().status()) {
        if status.settled && status.voters.iter().any(|voter| voter.number == status.number) {
            return;
        }
        tokio::time::sleep(VOTE_POLL).await;
    }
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
        Ok(Err(status)) if causes(&status) == OTHER_ROOT => Err(with_reason(
            invalid(
                format!(
                    "the root certificate of the cluster at {remote} does not match the join token"
                ),
                "the token belongs to another cluster or is older than the last root certificate rotation; get a new one on \
             a manager: weft cluster join-token worker|manager",
            ),
            "OTHER_ROOT",
        )),
        Ok(Err(status)) if status.code() == Code::Unavailable || status.code() == Code::Unknown => {
            Err(unreachable(causes(&status)))
        }
        Ok(result) => result,
        Err(_) => Err(unreachable("no answer".to_owned())),
    }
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
