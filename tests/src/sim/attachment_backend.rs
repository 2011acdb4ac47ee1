//! Backend for attachments of external namespaces on a simulated machine.

use std::{path::Path, time::Duration};

use async_trait::async_trait;
use rand::RngExt as _;
use tonic::{Code, Status};
use weft_identity::LiveIdentity;
use weft_model::NodeId;
use weft_proto::v1::{GetSecretRequest, SecretSpec};
use weft_worker::attach::{AttachmentBackend, Held};
use weft_worker::cluster::LeaderRequest;
use weft_worker::host::netns::{Identity, NetnsError, RouteOwner};
use weft_worker::runtime::{ContainerId, Error};

use super::{
    HOSTS,
    ids::HostId,
    machine::Machine,
    message::{Answer, Call, Message, is_retryable},
    net::Net,
};

const MANAGER_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a request over all managers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Delay between two attempts.
const RETRY: Duration = Duration::from_millis(200);
/// Inverse probability that the answer to an attachment is lost.
const LOST: u32 = 20;

pub(super) struct SimAttachmentBackend {
    pub(super) machine: Machine,
    pub(super) net: Net,
    pub(super) host: HostId,
    pub(super) node: NodeId,
}

impl SimAttachmentBackend {
    /// Loses some answers, and notices that after the client has repeated its call.
    async fn deliver(&self, ask: &LeaderRequest) -> Result<(), Status> {
        if !matches!(ask, LeaderRequest::Attach(_)) || !self.machine.lock().random_fault(LOST) {
            return Ok(());
        }
        tokio::time::sleep(MANAGER_TIMEOUT * 2).await;
        Err(Status::unavailable("the answer was lost"))
    }

    fn call(&self, ask: &LeaderRequest) -> Call {
        let node = self.node;
        match ask {
            LeaderRequest::Attach(request) => {
                Call::AttachExternal { node, request: request.clone() }
            }
            LeaderRequest::Ready(id) => Call::ExternalReady { node, id: *id },
            LeaderRequest::Detach(id) => Call::DetachExternal { node, id: *id },
            LeaderRequest::StartTask(_) => unreachable!("no simulated client starts containers"),
        }
    }
}

#[async_trait]
impl AttachmentBackend for SimAttachmentBackend {
    fn inspect(
        &self,
        path: &Path,
        _ifname: Option<&str>,
    ) -> Result<(Identity, RouteOwner), NetnsError> {
        let found = self.machine.lock().namespaces.get(path).cloned();
        let identity = found.ok_or_else(|| NetnsError::Other { path: path.to_owned() })?;
        Ok((identity, RouteOwner::Ours))
    }

    fn is_there(&self, path: &Path, identity: &Identity) -> bool {
        self.machine.lock().namespaces.get(path) == Some(identity)
    }

    async fn find(&self, id: &ContainerId) -> Result<Held, Error> {
        let held = self.machine.lock().held.contains_key(id);
        held.then_some(None).ok_or_else(|| Error::NotFound { id: id.clone() })
    }

    async fn ensure(&self, id: &ContainerId, netns: &Path) -> Result<Held, Error> {
        if self.machine.hold(id, netns) {
            return Ok(None);
        }
        Err(Error::NotFound { id: id.clone() })
    }

    async fn end(&self, id: &ContainerId) {
        self.machine.release(id);
    }

    async fn ask(&self, ask: &LeaderRequest) -> Result<(), Status> {
        let rounds = async {
            loop {
                let manager = self.machine.lock().random.random_range(1..=HOSTS);
                let message =
                    |call| Message::Api { call, client: self.host, hops: 0, body: self.call(ask) };
                match self.net.ask(self.host, manager, message).answer(MANAGER_TIMEOUT).await {
                    Some(Answer::Api(Ok(_))) => return self.deliver(ask).await,
                    Some(Answer::Api(Err(status))) if !is_retryable(status.code()) => {
                        return Err(status);
                    }
                    Some(
                        Answer::Api(_)
                        | Answer::Raft(_)
                        | Answer::Local(_)
                        | Answer::Taken
                        | Answer::Refused,
                    )
                    | None => tokio::time::sleep(RETRY).await,
                }
            }
        };
        let late = |_| Status::new(Code::Unavailable, "no manager responded");
        tokio::time::timeout(REQUEST_TIMEOUT, rounds).await.map_err(late)?
    }

    async fn read_secret(&self, _: &GetSecretRequest) -> Result<SecretSpec, Status> {
        Err(Status::not_found("the simulated cluster has no secrets"))
    }

    fn set_identity(&self, _identity: Option<LiveIdentity>) {}
}
