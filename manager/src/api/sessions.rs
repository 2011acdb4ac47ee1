//! The gRPC side of sessions.

use std::{net::IpAddr, sync::Arc};

use futures::StreamExt as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};
use weft_model::{
    Command, NodeId,
    command::Force,
    object::NodeState,
    spec::{NodeSpec, Role},
};
use weft_proto::{
    convert::{
        details::with_reason,
        reason::Reason,
        status::{copy, hinted, not_member, refused},
    },
    v1::{
        AttachForeignRequest, AttachForeignResponse, DetachForeignRequest, DetachForeignResponse,
        ForeignReadyRequest, ForeignReadyResponse, GetNetworkRequest, GetNetworkResponse,
        GetNodeRequest, GetNodeResponse, GetSecretRequest, GetTaskRequest, GetTaskResponse,
        InspectClusterRequest, InspectClusterResponse, LeaveClusterRequest, LeaveClusterResponse,
        ListNetworksRequest, ListNetworksResponse, ListTasksRequest, ListTasksResponse,
        ProbeNodesRequest, ProbeNodesResponse, SecretSpec, SessionRequest, SessionResponse,
        StartTaskRequest, StartTaskResponse, StoppedRequest, StoppedResponse,
        dispatcher_service_server::DispatcherService,
    },
};

use super::{
    Answer, Api, caller_of, calling_node, cluster, external, origin_of, probe, root, secrets,
    stopped,
    worker_view::{self, network_for},
};
use crate::{
    dispatcher::{FromWorker, SessionEnd, Start, ToWorker},
    manager::Manager,
    recovery, resolve,
    shared::{Core, write_failed},
};

/// Maximum number of queued messages from a worker; more wait in its connection.
const INBOUND_MAX: usize = 64;
/// Maximum number of queued messages to a worker.
const OUTBOUND_MAX: usize = 16;

type Outbound = ReceiverStream<Result<SessionResponse, Status>>;

#[tonic::async_trait]
impl DispatcherService for Api {
    type SessionStream = Outbound;

    async fn session(&self, request: Request<Streaming<SessionRequest>>) -> Answer<Outbound> {
        let manager = self.manager()?;
        let node = calling_node(&request)?;
        let seen_from = origin_of(&request)?.source;
        let (sender, answers) = mpsc::channel(OUTBOUND_MAX);
        let core = Arc::clone(&manager.core);
        manager.spawn(run(core, node, seen_from, request.into_inner(), sender));
        Ok(Response::new(ReceiverStream::new(answers)))
    }

    async fn leave(&self, request: Request<LeaveClusterRequest>) -> Answer<LeaveClusterResponse> {
        let manager = self.manager()?;
        let id = calling_node(&request)?;
        let LeaveClusterRequest { boot_id, machine, abandon, .. } = request.into_inner();
        let start = Start { boot: boot_id, machine };
        if let Err(end) = manager.core.handler().admit(id, &start).await {
            return Err(copy(end.to_string()));
        }
        match abandon {
            true => remove_newcomer(&manager, id).await?,
            false => leave(&manager, id).await?,
        }
        Ok(Response::new(LeaveClusterResponse {}))
    }

    async fn stopped(&self, request: Request<StoppedRequest>) -> Answer<StoppedResponse> {
        let node = calling_node(&request)?;
        stopped::take(&self.manager()?, node, request.get_ref()).await.map(Response::new)
    }

    async fn attach_foreign(
        &self,
        request: Request<AttachForeignRequest>,
    ) -> Answer<AttachForeignResponse> {
        let manager = self.manager()?;
        let caller = caller_of(&request)?.clone();
        let node = calling_node(&request)?;
        external::attach(&manager, &caller, node, request.get_ref()).await?;
        Ok(Response::new(AttachForeignResponse {}))
    }

    async fn foreign_ready(
        &self,
        request: Request<ForeignReadyRequest>,
    ) -> Answer<ForeignReadyResponse> {
        let (manager, node) = (self.manager()?, calling_node(&request)?);
        let id = external::id_of(&request.get_ref().id)?;
        manager.core.write(vec![Command::ExternalReady { node, id }]).await?;
        Ok(Response::new(ForeignReadyResponse {}))
    }

    async fn detach_foreign(
        &self,
        request: Request<DetachForeignRequest>,
    ) -> Answer<DetachForeignResponse> {
        let (manager, node) = (self.manager()?, calling_node(&request)?);
        let id = external::id_of(&request.get_ref().id)?;
        manager.core.write(vec![Command::DetachExternal { node, id }]).await?;
        Ok(Response::new(DetachForeignResponse {}))
    }

    async fn start_task(&self, request: Request<StartTaskRequest>) -> Answer<StartTaskResponse> {
        let (manager, node) = (self.manager()?, calling_node(&request)?);
        super::service_actions::start_task(&manager, node, &request.get_ref().id).await?;
        Ok(Response::new(StartTaskResponse {}))
    }

    async fn probe_nodes(&self, request: Request<ProbeNodesRequest>) -> Answer<ProbeNodesResponse> {
        let node = calling_node(&request)?;
        Ok(Response::new(probe::nodes(&self.manager()?, node, request.into_inner()).await))
    }

    async fn inspect_cluster(
        &self,
        _: Request<InspectClusterRequest>,
    ) -> Answer<InspectClusterResponse> {
        let mut answer = cluster::inspect(&self.manager()?).await?;
        answer.root_rotation = answer.root_rotation.map(root::for_worker);
        Ok(Response::new(answer))
    }

    async fn list_networks(
        &self,
        request: Request<ListNetworksRequest>,
    ) -> Answer<ListNetworksResponse> {
        let (node, state) = (calling_node(&request)?, self.manager()?.current().await?);
        let networks = state.networks().map(|it| network_for(&state, node, it)).collect();
        Ok(Response::new(ListNetworksResponse { networks, next_page_token: String::new() }))
    }

    async fn get_network(&self, request: Request<GetNetworkRequest>) -> Answer<GetNetworkResponse> {
        let (node, state) = (calling_node(&request)?, self.manager()?.current().await?);
        let network = resolve::network(&state, &request.get_ref().network)?;
        Ok(Response::new(GetNetworkResponse { network: Some(network_for(&state, node, &network)) }))
    }

    async fn get_node(&self, request: Request<GetNodeRequest>) -> Answer<GetNodeResponse> {
        let node = calling_node(&request)?;
        worker_view::node(&self.manager()?, node, request.get_ref()).await.map(Response::new)
    }

    async fn list_tasks(&self, request: Request<ListTasksRequest>) -> Answer<ListTasksResponse> {
        let node = calling_node(&request)?;
        worker_view::tasks(&self.manager()?, node, request.get_ref()).await.map(Response::new)
    }

    async fn read_secret(&self, request: Request<GetSecretRequest>) -> Answer<SecretSpec> {
        let state = self.manager()?.current().await?;
        let secret = secrets::find(&state, request.get_ref().kind, &request.get_ref().secret)?;
        Ok(Response::new(secrets::with_content(&secret)))
    }

    async fn get_task(&self, request: Request<GetTaskRequest>) -> Answer<GetTaskResponse> {
        let node = calling_node(&request)?;
        let name = &request.get_ref().task;
        worker_view::task(&self.manager()?, node, name).await.map(Response::new)
    }
}

/// Records that a node has left and removed everything of the cluster. A manager must be demoted
/// first, because it has a vote.
async fn leave(manager: &Manager, id: NodeId) -> Result<(), Status> {
    let state = manager.current().await?;
    if let Some(node) = state.node(id).filter(|node| node.spec.role == Role::Manager) {
        let hint = format!("on another manager: weft node demote {}", node.description.hostname);
        let message = format!("node {} is a manager", node.description.hostname);
        return Err(hinted(Code::FailedPrecondition, message, Some(&hint)));
    }
    manager.core.sessions.close(id);
    manager.core.write(vec![Command::NodeCleared { id }]).await
}

/// Removes a node that has failed to join. A manager that never had a session has no vote.
async fn remove_newcomer(manager: &Manager, id: NodeId) -> Result<(), Status> {
    let state = manager.current().await?;
    let new = state.node(id).filter(|node| node.state == NodeState::Unknown);
    if let Some(node) = new.filter(|node| node.spec.role == Role::Manager) {
        let spec = NodeSpec { role: Role::Worker, ..node.spec.clone() };
        manager.core.write(vec![Command::UpdateNode { id, expect: None, spec }]).await?;
    }
    leave(manager, id).await?;
    manager.core.write(vec![Command::RemoveNode { id, force: Force::No }]).await
}

/// Connects a session to its gRPC streams.
async fn run(
    core: Arc<Core>,
    node: NodeId,
    seen_from: Option<IpAddr>,
    requests: Streaming<SessionRequest>,
    answers: mpsc::Sender<Result<SessionResponse, Status>>,
) {
    let (to_handler, inbound) = mpsc::channel(INBOUND_MAX);
    let (outbound, from_handler) = mpsc::channel(OUTBOUND_MAX);
    let status = tokio::select! {
        end = core.session(node, inbound, outbound) => status_of(&end),
        status = read(&core, node, requests, to_handler) => status,
        () = write(from_handler, seen_from, &answers) => None,
    };
    if let Some(status) = status {
        tracing::debug!(node = %node.short(), code = %status.code(), reason = status.message(), "session ended");
        // The worker may have disconnected already.
        let _ = answers.send(Err(status)).await;
    }
}

/// Passes on the worker's messages, until one cannot be parsed. The handler notices if the worker
/// disconnects.
async fn read(
    core: &Core,
    node: NodeId,
    mut requests: Streaming<SessionRequest>,
    to_handler: mpsc::Sender<FromWorker>,
) -> Option<Status> {
    while let Some(request) = requests.next().await {
        let mut message = match request.and_then(|request| FromWorker::from_wire(&request)) {
            Ok(message) => message,
            Err(status) => return Some(status),
        };
        if let FromWorker::Hello(hello) = &mut message {
            recovery::drop_superseded_store(core, node, hello).await;
        }
        if to_handler.send(message).await.is_err() {
            return None;
        }
    }
    None
}

async fn write(
    mut from_handler: mpsc::Receiver<ToWorker>,
    seen_from: Option<IpAddr>,
    answers: &mpsc::Sender<Result<SessionResponse, Status>>,
) {
    while let Some(mut message) = from_handler.recv().await {
        if let ToWorker::Welcome(welcome) = &mut message {
            welcome.seen_from = seen_from;
        }
        if answers.send(Ok(message.to_wire())).await.is_err() {
            return;
        }
    }
    // The handler has ended and returns the reason itself.
    std::future::pending().await
}

/// Returns the status for the end of a session; `None` if the worker closed it.
fn status_of(end: &SessionEnd) -> Option<Status> {
    Some(match end {
        SessionEnd::Closed => return None,
        SessionEnd::NoHello => Status::invalid_argument(end.to_string()),
        SessionEnd::Replaced { .. } | SessionEnd::Left => Status::aborted(end.to_string()),
        SessionEnd::Copy { .. } => copy(end.to_string()),
        SessionEnd::NotMember { .. } => not_member(end.to_string()),
        SessionEnd::Lagging { .. } => Status::resource_exhausted(end.to_string()),
        SessionEnd::AddressTaken(rejected) => {
            let status =
                hinted(Code::FailedPrecondition, end.to_string(), rejected.hint().as_deref());
            with_reason(status, Reason::AddressInUse)
        }
        SessionEnd::Refused(rejected) => refused(rejected),
        SessionEnd::Store(error) => write_failed(error),
        SessionEnd::LeadershipLost | SessionEnd::Stopped => Status::unavailable(end.to_string()),
    })
}
