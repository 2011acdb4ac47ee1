//! Requests of clients to managers, as plain calls of the public services instead of gRPC.

use tonic::{Request, Status};
use weft_manager::admit::{Consent, admit_each, status_of};
use weft_manager::{
    Manager, ManagerSlot,
    api::Api,
    gate::{Caller, Credential, Origin},
};
use weft_model::{Command, Named, NodeId, RequestId, command::NewNode, spec::Role};
use weft_proto::{
    convert::status::refused,
    v1::{
        DetachForeignRequest, ForeignReadyRequest, Service,
        dispatcher_service_server::DispatcherService, network_service_server::NetworkService,
        node_service_server::NodeService, service_service_server::ServiceService,
    },
};

use super::{
    ids::{HostId, host_at},
    message::{Answer, Call, Message, Reply, Response},
    net::Net,
};

/// Maximum number of times that a request is forwarded to the leader.
const HOPS_MAX: u8 = 1;

/// Handles a request at a manager, or forwards it to the leader.
pub(super) async fn take(
    (net, own): (Net, HostId),
    slot: ManagerSlot,
    (call, client, hops, body): (u64, HostId, u8, Call),
) {
    let answer = |reply| Message::Answer { call, answer: Answer::Api(reply) };
    let Some(manager) = slot.load_full() else {
        let reply = Err(Status::unavailable("the manager is starting"));
        return net.send(own, client, answer(reply));
    };
    match leader(&manager, own).await {
        Some(host) if host == own => {
            let reply = perform(&manager, &Api::new(slot), body).await;
            net.send(own, client, answer(reply));
        }
        Some(host) if hops < HOPS_MAX => {
            net.send(own, host, Message::Api { call, client, hops: hops + 1, body });
        }
        Some(_) | None => {
            let reply = Err(Status::unavailable("no leader"));
            net.send(own, client, answer(reply));
        }
    }
}

/// Returns the host of the leader, after waiting for an election if necessary.
pub(super) async fn leader(manager: &Manager, own: HostId) -> Option<HostId> {
    let mut leadership = manager.store().leadership();
    let known = leadership.wait_for(|now| now.is_leader() || now.leader.is_some());
    let known = tokio::time::timeout(super::LEADER_WAIT, known).await.ok()?.ok()?;
    if known.is_leader() {
        return Some(own);
    }
    host_at(&known.leader.as_ref()?.address)
}

async fn perform(manager: &Manager, api: &Api, call: Call) -> Reply {
    let empty = Response::Empty;
    let service = |service: Option<Service>| {
        let spec = service.and_then(|service| service.spec);
        spec.map_or(Response::Empty, |spec| Response::Service(Box::new(spec)))
    };
    match call {
        Call::CreateNetwork(request) => {
            NetworkService::create(api, Request::new(request)).await.map(|_| empty)
        }
        Call::RemoveNetwork(request) => {
            NetworkService::remove(api, Request::new(request)).await.map(|_| empty)
        }
        Call::CreateService(request) => {
            let made = ServiceService::create(api, Request::new(request)).await?;
            Ok(service(made.into_inner().service))
        }
        Call::UpdateService(request) => {
            let changed = ServiceService::update(api, Request::new(request)).await?;
            Ok(service(changed.into_inner().service))
        }
        Call::RollbackService(request) => {
            let changed = ServiceService::rollback(api, Request::new(request)).await?;
            Ok(service(changed.into_inner().service))
        }
        Call::RemoveService(request) => {
            ServiceService::remove(api, Request::new(request)).await.map(|_| empty)
        }
        Call::GetService(request) => {
            let got = ServiceService::get(api, Request::new(request)).await?;
            Ok(service(got.into_inner().service))
        }
        Call::UpdateNode(request) => {
            NodeService::update(api, by_administrator(request)).await.map(|_| empty)
        }
        Call::RemoveNode(request) => {
            NodeService::remove(api, by_administrator(request)).await.map(|_| empty)
        }
        Call::RotateKey(request) => {
            NodeService::rotate_key(api, by_administrator(request)).await.map(|_| empty)
        }
        Call::Join { request, node, secret } => join(manager, &request, node, secret).await,
        Call::AttachExternal { node, request } => {
            api.attach_foreign(from(manager, node, request)?).await.map(|_| empty)
        }
        Call::ExternalReady { node, id } => {
            let request = ForeignReadyRequest { id: id.to_string() };
            api.foreign_ready(from(manager, node, request)?).await.map(|_| empty)
        }
        Call::DetachExternal { node, id } => {
            let request = DetachForeignRequest { id: id.to_string() };
            api.detach_foreign(from(manager, node, request)?).await.map(|_| empty)
        }
    }
}

fn by_administrator<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    let origin = Origin {
        credential: Credential::Local,
        source: None,
        asked: None,
        detour: false,
        limited: false,
    };
    request.extensions_mut().insert(origin);
    request
}

/// Adds a node. Certificates are not simulated.
async fn join(manager: &Manager, request: &str, node: NewNode, secret: [u8; 16]) -> Reply {
    let id = node.id;
    let now = manager.view().now();
    let commands = vec![Command::AddNode { node, secret }];
    let request = RequestId::new(request).map(|id| Named { id, digest: None });
    let admitted = admit_each(&manager.view(), commands, now, &Consent::default());
    let admitted = admitted.map_err(|refusal| status_of(&refusal))?;
    let written = manager.store().propose(admitted.signed(request, None)).await;
    let (_, outcome) = written.map_err(|error| Status::unavailable(error.to_string()))?;
    outcome.into_result().map_err(|error| refused(&error))?;
    let number = manager.view().node(id).map(|node| node.number);
    number
        .map(Response::NodeNumber)
        .ok_or_else(|| Status::failed_precondition("the node was removed"))
}

/// Creates a request of a node, which must be a member.
fn from<T>(manager: &Manager, node: NodeId, message: T) -> Result<Request<T>, Status> {
    let member = manager.view().node(node).cloned();
    let member = member.ok_or_else(|| Status::permission_denied("not a member"))?;
    let mut request = Request::new(message);
    request.extensions_mut().insert(match member.spec.role {
        Role::Manager => Caller::Manager(node),
        Role::Worker => Caller::Worker(node),
    });
    Ok(request)
}
