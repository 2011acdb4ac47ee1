//! The join service: checks join tokens, adds nodes and signs their certificates.

use std::{net::IpAddr, time::Duration};

use sha2::{Digest as _, Sha256};
use tonic::{Code, Request, Response, Status};
use tracing::{info, warn};
use weft_identity::{JoinToken, issued_by};
use weft_model::{
    Cluster, Command, Node, NodeId, Rejected, RequestId, State,
    command::NewNode,
    object::NodeDescription,
    spec::{Field, Invalid, NodeSpec, Role},
};
use weft_proto::{
    convert::{
        node::{availability_of, description_of, private_addr, role},
        status::{hinted, invalid, refused},
    },
    v1::{
        IssueCertificateRequest, IssueCertificateResponse, ManagerPeer, RenewCertificateRequest,
        RenewCertificateResponse, RenewExpiredCertificateRequest, RootCertificateRequest,
        RootCertificateResponse, join_service_server::JoinService,
    },
};

use crate::{
    api::{Answer, Api, caller_of, cluster, origin_of},
    ca::{
        IssueError, JoinRefused, MAX_VALIDITY, Subject, check_token, csr::proven_key, prove_member,
        valid_roots,
    },
    clock::system_time,
    dispatcher::other_machines_at,
    gate::{Credential, Denied, judge},
    manager::Manager,
};

/// Maximum time for which a follower waits for a token that it does not know yet.
const TOKEN_LAG: Duration = Duration::from_secs(2);

#[tonic::async_trait]
impl JoinService for Api {
    async fn root_certificate(
        &self,
        _request: Request<RootCertificateRequest>,
    ) -> Answer<RootCertificateResponse> {
        let certificate = self.manager()?.core.identity.current().roots_pem();
        Ok(Response::new(RootCertificateResponse { certificate }))
    }

    async fn issue_certificate(
        &self,
        request: Request<IssueCertificateRequest>,
    ) -> Answer<IssueCertificateResponse> {
        let manager = self.manager()?;
        let source = origin_of(&request)?.source;
        check_throttle(&manager, source)?;
        let request = request.into_inner();
        let token = parse_token(&request.token)?;
        admit_node(&manager, &token, request, source).await.map(Response::new)
    }

    async fn renew_certificate(
        &self,
        request: Request<RenewCertificateRequest>,
    ) -> Answer<RenewCertificateResponse> {
        let manager = self.manager()?;
        let id = caller_of(&request)?.node();
        let id =
            id.ok_or_else(|| Status::permission_denied("only nodes can renew a node certificate"))?;
        let state = manager.current().await?;
        renew(&manager, &state, &id.to_string(), &request.get_ref().csr).map(Response::new)
    }

    async fn renew_expired_certificate(
        &self,
        request: Request<RenewExpiredCertificateRequest>,
    ) -> Answer<RenewCertificateResponse> {
        let manager = self.manager()?;
        let source = origin_of(&request)?.source;
        let state = manager.current().await?;
        let id = identify_expired(&manager, &state, request.get_ref(), source)?;
        renew(&manager, &state, &id, &request.get_ref().csr).map(Response::new)
    }
}

fn parse_token(text: &str) -> Result<JoinToken, Status> {
    text.parse().map_err(|error| hinted(Code::InvalidArgument, format!("{error}"), None))
}

/// Returns the role that a token grants, without using the token up. Works on every manager.
///
/// # Errors
/// If the token is invalid, or `source` has sent too many invalid ones.
pub async fn check_newcomer(
    manager: &Manager,
    token: &str,
    source: IpAddr,
) -> Result<Role, Status> {
    check_throttle(manager, Some(source))?;
    let token = parse_token(token)?;
    let mut changes = manager.store().watch();
    let is_known = || {
        manager.view().cluster().is_some_and(|cluster| {
            let now = manager.core.clock.now();
            check_token(&token, &cluster.root_certificate, &cluster.tokens, now).is_ok()
        })
    };
    if !manager.is_leader() {
        let known = async { while !is_known() && changes.changed().await.is_ok() {} };
        // A token that stays unknown is refused below.
        let _ = tokio::time::timeout(TOKEN_LAG, known).await;
        check_throttle(manager, Some(source))?;
    }
    grant(manager, &manager.view(), &token, Some(source))
}

/// Returns the managers, for a node that joins.
pub fn manager_peers(state: &State) -> Vec<ManagerPeer> {
    let managers = state.manager_nodes();
    let peers = managers.map(|node| ManagerPeer {
        number: node.number,
        node_id: node.id.to_string(),
        addr: node.description.address.to_string(),
        private_addr: private_addr(&node.description),
        second_addr: node.description.second().map(|it| it.to_string()).unwrap_or_default(),
    });
    peers.collect()
}

/// Issues a new certificate to a member, with its current role.
fn renew(
    manager: &Manager,
    state: &State,
    id: &str,
    csr: &[u8],
) -> Result<RenewCertificateResponse, Status> {
    let member = id.parse().ok().and_then(|id| state.node(id));
    let node = member.ok_or_else(|| Status::from(Denied::NotMember { node: id.to_owned() }))?;
    Ok(RenewCertificateResponse {
        certificate: sign(manager, state, node, csr)?,
        role: role(node.spec.role).into(),
        root_certificate: cluster::authority(state)?.trusted_pem().to_owned(),
    })
}

/// Returns the ID of the node whose certificate has expired, if the request proves that it has the
/// key.
fn identify_expired(
    manager: &Manager,
    state: &State,
    request: &RenewExpiredCertificateRequest,
    source: Option<IpAddr>,
) -> Result<String, Status> {
    check_throttle(manager, source)?;
    let cluster = &*super::networks::cluster(state)?;
    if let Some(denied) = refuse_former_root(state, cluster, &request.certificate) {
        return Err(denied.into());
    }
    let proved = prove_member(&valid_roots(cluster), &request.certificate, &request.csr);
    proved.map(|peer| peer.node_id).map_err(|error| {
        count_failure(manager, source);
        let hint = "join the cluster again: weft cluster join";
        hinted(Code::Unauthenticated, error.to_string(), Some(hint))
    })
}

/// Returns why a certificate of a replaced root is refused, if it is one.
fn refuse_former_root(state: &State, cluster: &Cluster, certificate: &[u8]) -> Option<Denied> {
    let roots: String =
        cluster.former_roots.iter().map(|former| former.certificate.as_str()).collect();
    let peer = issued_by(&roots, certificate).ok()?;
    Some(match judge(&Credential::former(&peer), None, Some(state)) {
        Ok(_) => Denied::NotMember { node: peer.node_id },
        Err(denied) => denied,
    })
}

/// Checks the token, adds the node, and signs its key with the token's role.
async fn admit_node(
    manager: &Manager,
    token: &JoinToken,
    request: IssueCertificateRequest,
    source: Option<IpAddr>,
) -> Result<IssueCertificateResponse, Status> {
    let name = join_request_id(token, &request)?;
    let state = manager.current().await?;
    // The retry of a join that was written returns the same node, even if the token was for one
    // use.
    let earlier = state.recorded(&name).cloned().map(weft_model::Outcome::into_result);
    let mut warnings = Vec::new();
    let (id, state) = match earlier {
        Some(Ok(applied)) => (applied.id, state),
        Some(Err(_)) | None => {
            let role = grant(manager, &state, token, source)?;
            // Check the key first: a request that cannot be signed must not add a node.
            proven_key(&request.csr)
                .map_err(|error| cluster::not_signed(&IssueError::Csr(error)))?;
            let mut node = new_node(manager, &state, role, &request)?;
            let aside = other_machines_at(&state, &node.description);
            if !aside.is_empty() {
                manager.core.write(aside).await?;
            }
            let present = manager.view();
            for former in present.predecessors(&node.description) {
                warnings.extend(inherit(&mut node.spec, &former.spec));
            }
            let secret = token.secret;
            let add = |_: &State, ids: &mut dyn weft_manager_controller::ids::IdSource| {
                let node = NewNode { id: NodeId::from_bytes(ids.bytes()), ..node.clone() };
                Ok(Command::AddNode { node, secret })
            };
            manager.decide(Some(name.into()), add).await?
        }
    };
    let gone = || Status::failed_precondition("the node was removed while it joined");
    let node = id.parse().ok().and_then(|id| state.node(id)).ok_or_else(gone)?;
    // Sign last, so that a certificate is never older than the node's record in the state.
    let certificate = sign(manager, &state, node, &request.csr)?;
    info!(node = %node.id.short(), role = node.spec.role.word(), hostname = node.description.hostname, "node joined the cluster");
    Ok(IssueCertificateResponse {
        certificate,
        node_id: node.id.to_string(),
        cluster_id: manager.cluster().to_string(),
        role: role(node.spec.role).into(),
        number: node.number,
        managers: manager_peers(&state),
        warnings,
    })
}

/// Keeps the restriction of the entry that a node replaces. Returns a warning about its other labels, which
/// would give tasks and their secrets to anyone with a join token.
fn inherit(spec: &mut NodeSpec, former: &NodeSpec) -> Option<String> {
    let mut lost = Vec::new();
    for (key, value) in &former.labels {
        if key == Node::EDGE_LABEL && value.eq_ignore_ascii_case("false") {
            spec.labels.insert(key.clone(), value.clone());
        } else {
            lost.push(weft_model::spec::escape(&format!("{key}={value}"), 200));
        }
    }
    (!lost.is_empty()).then(|| {
        let hint = "add them again on a manager: weft node update --label-add KEY=VALUE NODE";
        format!("this node has lost the labels {}; {hint}", lost.join(", "))
    })
}

/// Derives the request ID of the write. Only a caller with the token and the key of the first call
/// gets the same one.
fn join_request_id(
    token: &JoinToken,
    request: &IssueCertificateRequest,
) -> Result<RequestId, Status> {
    crate::shared::parse_request_id(&request.request_id)?;
    let digest = Sha256::new()
        .chain_update(b"weft join\0")
        .chain_update(token.secret)
        .chain_update(Sha256::digest(&request.csr))
        .chain_update(request.request_id.as_bytes())
        .finalize();
    let text: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    RequestId::new(&text)
        .ok_or_else(|| Status::internal("cannot derive a request ID from the digest"))
}

/// Returns the role that the token grants. A wrong secret counts against the source.
fn grant(
    manager: &Manager,
    state: &State,
    token: &JoinToken,
    source: Option<IpAddr>,
) -> Result<Role, Status> {
    let cluster = &*super::networks::cluster(state)?;
    let now = manager.core.clock.now().max(state.now());
    let pins_former_root = || cluster.former_roots.iter().any(|it| token.pins(&it.certificate));
    check_token(token, &cluster.root_certificate, &cluster.tokens, now).map_err(|error| match error
    {
        JoinRefused::OtherCluster if pins_former_root() => {
            let hint = "get a new one on a manager: weft cluster join-token worker|manager";
            let message = "the join token is older than the root certificate, which was rotated";
            hinted(Code::Unauthenticated, message, Some(hint))
        }
        JoinRefused::OtherCluster => {
            let hint = "use a join token of this cluster";
            hinted(Code::Unauthenticated, error.to_string(), Some(hint))
        }
        JoinRefused::Secret(reason) => {
            if count_failure(manager, source) {
                warn!(?source, ?reason, "too many invalid join tokens; throttling this source");
            }
            refused(&Rejected::Token)
        }
    })
}

/// Refuses a source that has sent too many wrong tokens, without checking the token.
fn check_throttle(manager: &Manager, source: Option<IpAddr>) -> Result<(), Status> {
    // Callers over the unix socket have no address and do not need a token.
    let Some(source) = source else { return Ok(()) };
    let throttle = manager.core.wrong_tokens.lock().expect("lock is not poisoned");
    throttle.wait(source, manager.core.clock.now()).map_or(Ok(()), |wait| {
        let hint = format!("retry in {} ms", wait.as_millis());
        let message = "too many invalid join tokens from this address";
        Err(hinted(Code::ResourceExhausted, message, Some(&hint)))
    })
}

/// Counts a wrong secret or proof; returns true for the one that exhausts the burst.
fn count_failure(manager: &Manager, source: Option<IpAddr>) -> bool {
    let mut throttle = manager.core.wrong_tokens.lock().expect("lock is not poisoned");
    source.is_some_and(|source| throttle.failed(source, manager.core.clock.now()))
}

/// Builds the new node's record; its ID is set when it is added.
fn new_node(
    manager: &Manager,
    state: &State,
    role: Role,
    request: &IssueCertificateRequest,
) -> Result<NewNode, Status> {
    let missing = || Status::invalid_argument("the request has no node description");
    let wire = request.description.as_ref().ok_or_else(missing)?;
    let description = description_of(wire).map_err(|error| invalid(&error))?;
    let own = state.node(manager.node()).map(|node| node.description.address.ip());
    check_addresses(&description, own).map_err(|error| invalid(&error))?;
    let availability = availability_of(request.availability).map_err(|error| invalid(&error))?;
    let spec =
        NodeSpec { role, availability: availability.unwrap_or_default(), ..Default::default() };
    Ok(NewNode { id: NodeId::from_bytes([0; 32]), spec, description })
}

/// Checks that others can reach the node at its addresses. Loopback addresses are allowed only if
/// the cluster itself runs on the loopback interface, on one machine.
fn check_addresses(node: &NodeDescription, own: Option<IpAddr>) -> Result<(), Invalid> {
    let one_machine = own.is_some_and(|own| own.is_loopback());
    if one_machine && !node.address.ip().is_loopback() {
        let reason = "cannot join a cluster whose manager advertises a loopback address";
        return Err(Invalid::new(Field::AdvertiseAddr, node.address.ip(), reason).hint(
            "create the cluster again, with an --advertise-addr that other nodes can reach",
        ));
    }
    let checked =
        [(Field::AdvertiseAddr, node.address.ip()), (Field::DataPathAddr, node.data_path)];
    for (field, address) in checked {
        let reason = match address {
            _ if address.is_unspecified() => "is the unspecified address",
            _ if address.is_multicast() => "is a multicast address",
            _ if address.is_loopback() && !one_machine => {
                "is a loopback address, which other machines cannot reach"
            }
            _ => continue,
        };
        return Err(Invalid::new(field, address, reason).hint("use an address of this machine"));
    }
    Ok(())
}

/// Signs the key of the request, with the node's role in the state.
fn sign(manager: &Manager, state: &State, node: &Node, csr: &[u8]) -> Result<String, Status> {
    let authority = cluster::authority(state)?;
    let subject = Subject { role: node.spec.role.into(), node_id: node.id.to_string() };
    let expiry = state.cluster().map(|cluster| cluster.spec.certificate_expiry);
    let now = system_time(manager.core.clock.now());
    let expiry = expiry.unwrap_or_default().min(MAX_VALIDITY);
    let issued = authority.sign_csr(csr, &subject, expiry, now);
    Ok(issued.map_err(|error| cluster::not_signed(&error))?.chain_pem)
}
