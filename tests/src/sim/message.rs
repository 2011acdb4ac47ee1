//! Messages between the simulated hosts and their clients.

use bytes::Bytes;
use tonic::{Code, Status};
use weft_model::{AttachmentId, NodeId, command::NewNode};
use weft_proto::v1::{
    AttachForeignRequest, CreateNetworkRequest, CreateServiceRequest, GetServiceRequest,
    RemoveNetworkRequest, RemoveNodeRequest, RemoveServiceRequest, RollbackServiceRequest,
    RotateKeyRequest, ServiceSpec, UpdateNodeRequest, UpdateServiceRequest,
};
use weft_worker::attach::AttachmentRequest;

use super::ids::HostId;

#[derive(Clone, Debug)]
pub(super) enum Message {
    /// From one manager's store to another's. `sender` is the member number in the certificate.
    Raft { call: u64, sender: u64, bytes: Bytes },
    /// From a client to a manager, possibly forwarded by another manager.
    Api { call: u64, client: HostId, hops: u8, body: Call },
    /// From an administrator to a daemon.
    Local { call: u64, body: LocalCall },
    /// From a worker to a manager, to open a session.
    Open { call: u64, link: u64, node: NodeId, hops: u8 },
    /// Response to the sender of a request.
    Answer { call: u64, answer: Answer },
}

#[derive(Clone, Debug)]
pub(super) enum Answer {
    Raft(Bytes),
    Api(Reply),
    Local(LocalReply),
    /// The session is open.
    Taken,
    Refused,
}

#[derive(Clone, Debug)]
pub(super) enum Call {
    CreateNetwork(CreateNetworkRequest),
    RemoveNetwork(RemoveNetworkRequest),
    CreateService(CreateServiceRequest),
    UpdateService(UpdateServiceRequest),
    RemoveService(RemoveServiceRequest),
    GetService(GetServiceRequest),
    RollbackService(RollbackServiceRequest),
    UpdateNode(UpdateNodeRequest),
    RemoveNode(RemoveNodeRequest),
    RotateKey(RotateKeyRequest),
    Join { request: String, node: NewNode, secret: [u8; 16] },
    AttachExternal { node: NodeId, request: AttachForeignRequest },
    ExternalReady { node: NodeId, id: AttachmentId },
    DetachExternal { node: NodeId, id: AttachmentId },
}

#[derive(Clone, Debug)]
pub(super) enum Response {
    Empty,
    Service(Box<ServiceSpec>),
    NodeNumber(u64),
}

pub(super) type Reply = Result<Response, Status>;

/// Returns whether the result of a call with this code is unknown, so that it must be repeated.
pub(super) fn is_retryable(code: Code) -> bool {
    matches!(
        code,
        Code::Unavailable
            | Code::DeadlineExceeded
            | Code::Unknown
            | Code::Internal
            | Code::Cancelled
            | Code::Aborted
    )
}

#[derive(Clone, Debug)]
pub(super) enum LocalCall {
    Attach(AttachmentRequest),
    /// Name of the attachment.
    Detach(String),
}

#[derive(Clone, Debug)]
pub(super) enum LocalReply {
    Done,
    /// The result is unknown, or the request can succeed later.
    Retry,
    /// The request failed permanently.
    Refused(String),
}
