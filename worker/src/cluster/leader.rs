//! Requests to the managers, with the node's own certificate.

use std::{net::SocketAddr, time::Duration};

use tokio::{sync::watch, time::timeout};
use tonic::{Code, Status, transport::Channel};
use weft_identity::{Detours, HostPort, LiveIdentity, channel, member_channel_with};
use weft_model::{AttachmentId, NodeId, TaskId};
use weft_proto::{
    convert::status::{locked, no_cluster},
    v1::{
        AttachForeignRequest, DetachForeignRequest, ForeignReadyRequest, GetNetworkRequest,
        GetSecretRequest, LocateVolumeRequest, LocateVolumeResponse, Network, SecretSpec,
        StartTaskRequest, binding_service_client::BindingServiceClient,
        dispatcher_service_client::DispatcherServiceClient,
    },
};

use super::SessionStatus;

/// Timeout for one manager, which itself waits for a leader.
const CALL_DEADLINE: Duration = Duration::from_secs(8);
const DEADLINE: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(200);
/// Time for which a peer is only dialled, before the managers are asked to connect the two nodes.
const HEAD_START: Duration = Duration::from_millis(1500);

type Client = DispatcherServiceClient<Channel>;

#[derive(Clone, Debug)]
pub enum LeaderRequest {
    Attach(AttachForeignRequest),
    /// Confirm that the kernel has applied the attachment.
    Ready(AttachmentId),
    Detach(AttachmentId),
    /// Let a new task follow this one, which has ended.
    StartTask(TaskId),
}

/// Client of the managers while the node is in a cluster.
#[derive(Debug)]
pub struct Leader {
    identity: watch::Sender<Option<LiveIdentity>>,
    session_status: watch::Receiver<SessionStatus>,
}

impl Leader {
    /// Creates a client for the managers that the session knows.
    pub fn new(session_status: watch::Receiver<SessionStatus>) -> Self {
        Self { identity: watch::Sender::default(), session_status }
    }

    /// Sets the certificate; `None` outside of a cluster.
    pub fn set_identity(&self, identity: Option<LiveIdentity>) {
        self.identity.send_replace(identity);
    }

    /// Sends a request to one manager after the other until one responds. Requests may be repeated.
    ///
    /// # Errors
    /// The manager's error, or UNAVAILABLE if none responded; the request may then have taken
    /// effect.
    pub async fn ask(&self, ask: &LeaderRequest) -> Result<(), Status> {
        self.call_any(|channel| send(Client::new(channel), ask)).await
    }

    /// Reads a secret with its content.
    ///
    /// # Errors
    /// As for [`Self::ask`]; PERMISSION_DENIED on a worker.
    pub async fn read_secret(&self, request: &GetSecretRequest) -> Result<SecretSpec, Status> {
        let read = |channel| async move { Client::new(channel).read_secret(request.clone()).await };
        Ok(self.call_any(read).await?.into_inner())
    }

    /// Returns the name of the other node to which a volume is bound, if the managers can be asked.
    pub async fn other_home(&self, volume: &str) -> Option<String> {
        self.session_status.borrow().manager?;
        let own = self.identity.borrow().as_ref()?.subject().node_id;
        let binding = self.locate(volume).await.ok()?.binding?;
        (binding.node_id != own).then_some(binding.node_hostname)
    }

    /// Returns what the managers know of a volume; nothing outside of a cluster.
    pub async fn locate(&self, volume: &str) -> Result<LocateVolumeResponse, Status> {
        if self.identity.borrow().is_none() {
            return Ok(LocateVolumeResponse::default());
        }
        let request = || LocateVolumeRequest { name: volume.to_owned() };
        let get = |channel| async move { BindingServiceClient::new(channel).get(request()).await };
        Ok(self.call_any(get).await?.into_inner())
    }

    /// Looks up a network of the cluster.
    pub async fn network(&self, name: &str) -> Result<Option<Network>, Status> {
        let request = || GetNetworkRequest { network: name.to_owned() };
        let get = |channel| async move { Client::new(channel).get_network(request()).await };
        Ok(self.call_any(get).await?.into_inner().network)
    }

    /// Like [`Self::ask`], for a call of any service.
    pub(crate) async fn call_any<T, F>(&self, send: impl Fn(Channel) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let identity = self.identity.borrow().clone();
        let Some(identity) = identity else {
            if self.session_status.borrow().locked {
                return Err(locked());
            }
            return Err(no_cluster("weft cluster init, or weft cluster join"));
        };
        let mut last = "no manager's address is known".to_owned();
        let rounds = async {
            loop {
                for manager in self.managers() {
                    let answer = async { send(connect(&identity, manager)?).await };
                    match timeout(CALL_DEADLINE, answer).await {
                        Ok(Err(status)) if is_transient(&status) => {
                            last = format!("manager {manager}: {}", status.message());
                        }
                        Ok(answer) => return answer,
                        Err(_) => last = format!("manager {manager} does not respond"),
                    }
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        let answer = timeout(DEADLINE, rounds).await;
        answer.unwrap_or_else(|_| Err(Status::unavailable(last)))
    }

    /// Returns a channel to another node, which leads through a manager if that node is closed.
    pub(crate) fn peer(&self, address: &HostPort, node: NodeId) -> Option<Channel> {
        let (identity, managers) = (self.identity.borrow().clone()?, self.managers());
        let own = identity.clone();
        let detours = move || {
            let mut detours = Detours { head_start: Some(HEAD_START), ways: Vec::new() };
            managers.iter().for_each(|at| detours.through(&own, (*at).into(), node));
            detours
        };
        Some(member_channel_with(&identity, address, &node.to_string(), detours))
    }

    /// Returns the managers, starting with that of the session.
    pub(crate) fn managers(&self) -> Vec<SocketAddr> {
        let session_status = self.session_status.borrow();
        let others =
            session_status.managers.iter().filter(|other| Some(**other) != session_status.manager);
        session_status.manager.into_iter().chain(others.copied()).collect()
    }
}

fn connect(identity: &LiveIdentity, manager: SocketAddr) -> Result<Channel, Status> {
    let address: HostPort = manager
        .to_string()
        .parse()
        .map_err(|error| Status::unavailable(format!("address {manager}: {error}")))?;
    Ok(channel(identity, &address))
}

async fn send(mut client: Client, ask: &LeaderRequest) -> Result<(), Status> {
    match ask {
        LeaderRequest::Attach(request) => client.attach_foreign(request.clone()).await.map(drop),
        LeaderRequest::Ready(id) => {
            client.foreign_ready(ForeignReadyRequest { id: id.to_string() }).await.map(drop)
        }
        LeaderRequest::Detach(id) => {
            client.detach_foreign(DetachForeignRequest { id: id.to_string() }).await.map(drop)
        }
        LeaderRequest::StartTask(id) => {
            client.start_task(StartTaskRequest { id: id.to_string() }).await.map(drop)
        }
    }
}

/// Whether a retry, at this or another manager, may succeed.
fn is_transient(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown
    )
}
