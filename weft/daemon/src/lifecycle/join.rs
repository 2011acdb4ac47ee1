//! Joining a cluster with a token.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use tokio::net::TcpListener;
use tonic::{Code, Status};
use weft_identity::{
    HostPort, Identity, JoinToken, LiveIdentity, NodeKey, Proxy, bootstrap_channel,
};
use weft_model::spec::Role;
use weft_proto::{
    convert::{
        self,
        status::{hint_of, hinted, with_hint},
    },
    v1::{
        IssueCertificateRequest, IssueCertificateResponse, JoinRequest, JoinResponse,
        LeaveClusterRequest, ManagerPeer, RootCertificateRequest,
        dispatcher_service_client::DispatcherServiceClient, join_service_client::JoinServiceClient,
    },
};
use weft_worker::cluster::Source;

use super::{
    Prepared, check_free,
    deadline::with_deadline,
    describe, disk_error,
    greeting::{Contact, other_path},
    keep_keys, prepare, save_identity,
    start::enter,
};
use crate::{
    addresses::{self, OwnAddresses, asked},
    contacts,
    datakeys::DataKeys,
    membership::Member,
    node::Node,
    refusal::{failed, invalid},
};

/// Maximum time for the first assignments to arrive, which covers an election.
const SESSION_DEADLINE: Duration = Duration::from_secs(30);
/// Number of attempts per joining step, with the same request ID.
const JOIN_TRIES: u32 = 3;
/// Maximum time for which a new manager waits for its vote.
const VOTE_DEADLINE: Duration = Duration::from_secs(10);
const VOTE_POLL: Duration = Duration::from_millis(10);

pub async fn join(node: &Arc<Node>, request: JoinRequest) -> Result<JoinResponse, Status> {
    let _changing = node.changing.lock().await;
    check_free(node)?;
    let token: JoinToken = request.token.parse().map_err(|error| {
        invalid(
            format!("invalid join token: {error}"),
            "get one on a manager: weft cluster join-token worker|manager",
        )
    })?;
    let mut remote = contacts::parse(&request.remote_addr)?;
    let proxy = contacts::proxy(request.proxy.as_ref(), &remote)?;
    let mut detected = addresses::source_for_manager(&remote).await;
    if let (None, Some(proxy)) = (detected, &proxy) {
        detected = addresses::source_for_manager(&contacts::parse(&proxy.address)?).await;
    }
    let Prepared { mut own, mut listener } = prepare(node, asked!(request), detected)?;
    let address = own.local.address;
    if address.ip().is_loopback() {
        return Err(invalid(
            format!("invalid --advertise-addr {}: other nodes cannot reach it", address.ip()),
            "give an address of this machine that other nodes can reach",
        ));
    }

    let key = NodeKey::generate().map_err(|error| failed("failed to generate a key", &error))?;
    let csr = key.csr_der().map_err(|error| failed("failed to generate a key", &error))?;
    let channel = bootstrap_channel(&token, &remote);
    let mut client = JoinServiceClient::new(channel.clone());
    Proxy::set(None);
    let mut root = with_deadline(&remote, client.root_certificate(RootCertificateRequest {})).await;
    // Many hosts have a proxy only for registries.
    let proxy = proxy.filter(|_| root.as_ref().is_err_and(|it| it.code() == Code::Unavailable));
    if proxy.is_some() {
        Proxy::set(proxy.clone());
        root = with_deadline(&remote, client.root_certificate(RootCertificateRequest {})).await;
    }
    let root = root?.into_inner().certificate;
    // The TLS connection has verified that the manager belongs to the cluster of the token.
    if !token.pins(&root) {
        return Err(invalid(
            "the join token is older than the last rotation of the cluster's root certificate"
                .to_owned(),
            "get a new one on a manager: weft cluster join-token worker|manager",
        ));
    }
    let mut contact = Contact { channel, remote: &remote, token: &token };
    let mut greeting = contact.greet(&own, &listener, node.machine().to_owned()).await?;
    if request.advertise_addr.is_empty()
        && let Some(better) = contact.in_cluster_family(&own, &greeting).await
        && let Some(source) = addresses::source_towards(&better)
    {
        drop(listener);
        Prepared { own, listener } = prepare(node, asked!(request), Some(source))?;
        remote = better.into();
        contact =
            Contact { channel: bootstrap_channel(&token, &remote), remote: &remote, token: &token };
        greeting = contact.greet(&own, &listener, node.machine().to_owned()).await?;
    }
    let mut notes = Vec::from_iter(
        proxy
            .iter()
            .map(|it| format!("this node reaches the managers through the proxy {}", it.address)),
    );
    notes.extend(contact.conclude(&mut own, &greeting).await?);
    let mut ask = IssueCertificateRequest {
        token: token.to_string(),
        csr,
        description: Some(convert::node::description(&describe(node, &own)?)),
        availability: request.availability,
        request_id: format!("join-{:032x}", rand::random::<u128>()),
    };
    let mut issued = request_certificate(&mut client, &remote, ask.clone()).await;
    // A node in another network may have joined with the same private address since the greeting.
    if issued.as_ref().is_err_and(|status| status.code() == Code::FailedPrecondition)
        && own.public.address.is_none()
    {
        let greeting = contact.greet(&own, &listener, node.machine().to_owned()).await?;
        contact.conclude(&mut own, &greeting).await?;
        if own.public.address.is_some() {
            ask.description = Some(convert::node::description(&describe(node, &own)?));
            ask.request_id += "-again";
            issued = request_certificate(&mut client, &remote, ask).await;
        }
    }
    let issued = issued?;
    let identity = Identity::from_pem(&issued.certificate, &key.pem(), &root)
        .map_err(|error| failed("the issued certificate is invalid", &error))?;
    let member =
        Member { contacts: vec![request.remote_addr], proxy, ..member_of(&issued, own, &remote)? };
    let (node_id, role, address) = (member.node, member.role, member.announced().address);
    let live = LiveIdentity::new(identity);
    if let Err(status) = become_member(node, member, &live, listener).await {
        if abandon(node, &live, &remote).await {
            return Err(status);
        }
        let rest =
            format!("remove its entry on a manager: weft node rm --force {}", node_id.short());
        let hints: Vec<_> = hint_of(&status).into_iter().chain([rest]).collect();
        return Err(with_hint(status, &hints.join("; ")));
    }
    let mut warnings = issued.warnings;
    if role == Role::Manager
        && tokio::time::timeout(VOTE_DEADLINE, wait_for_vote(node)).await.is_err()
    {
        warnings.push(format!(
            "this manager has no vote after {VOTE_DEADLINE:?}; check that the other managers can reach \
             {address}, and run weft doctor"
        ));
    }
    let role = convert::node::role(role).into();
    Ok(JoinResponse { node_id: node_id.to_string(), role, warnings, notes })
}

/// Saves the membership, and returns once the node has its assignments.
async fn become_member(
    node: &Arc<Node>,
    member: Member,
    live: &LiveIdentity,
    listener: TcpListener,
) -> Result<(), Status> {
    if member.role == Role::Manager {
        keep_keys(node, DataKeys::new(None, 0))?;
    }
    save_identity(node, &live.current())?;
    let manager = match member.role {
        Role::Manager => Some(node.open_manager(&member, live).await.map_err(|error| {
            Status::failed_precondition(format!("failed to start the manager: {error:#}"))
        })?),
        Role::Worker => None,
    };
    node.membership().save(&member).map_err(disk_error)?;
    enter(node, member, live.clone(), std::future::ready(listener), manager)
        .await
        .map_err(|error| failed("failed to read system information", &error))?;
    let mut assigned = node.worker().assigned();
    let served =
        async { assigned.wait_for(|(source, _)| *source == Source::Managers).await.is_ok() };
    if tokio::time::timeout(SESSION_DEADLINE, served).await.unwrap_or(false) {
        return Ok(());
    }
    let why = node.worker().session_status().borrow().error.clone();
    Err(hinted(
        Code::FailedPrecondition,
        format!(
            "this node has not joined, because it got no session within {SESSION_DEADLINE:?}: {why}"
        ),
        Some(
            "check that this host can reach the addresses that weft node inspect shows for the managers",
        ),
    ))
}

/// Undoes a join on this host. Returns whether the cluster has removed the node, too.
async fn abandon(node: &Node, live: &LiveIdentity, remote: &HostPort) -> bool {
    node.exit().await;
    node.worker().leave().await;
    if let Err(error) = node.membership().erase() {
        tracing::error!(%error, "failed to remove the files of the failed join");
    }
    let mut client = DispatcherServiceClient::new(weft_identity::channel(live, remote));
    let request = LeaveClusterRequest { abandon: true, ..Default::default() };
    with_deadline(remote, client.leave(request)).await.is_ok()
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

fn member_of(
    issued: &IssueCertificateResponse,
    own: OwnAddresses,
    remote: &HostPort,
) -> Result<Member, Status> {
    let unreadable = |_| Status::internal("invalid response from the manager");
    let role = convert::node::role_of(issued.role)
        .map_err(|error| convert::status::invalid(&error))?
        .unwrap_or_default();
    let mut managers: Vec<SocketAddr> =
        issued.managers.iter().filter_map(|peer| peer.addr.parse().ok()).collect();
    if managers.is_empty() {
        managers.extend(remote.socket_addr());
    }
    let path = |peer: &ManagerPeer| Some((peer.addr.parse().ok()?, other_path(peer, &own)?));
    let private_paths = issued.managers.iter().filter_map(path).collect();
    let node = issued.node_id.parse().map_err(unreadable)?;
    let cluster = issued.cluster_id.parse().map_err(unreadable)?;
    let member = own.member(node, cluster, issued.number, role);
    Ok(Member { managers, private_paths, ..member })
}
