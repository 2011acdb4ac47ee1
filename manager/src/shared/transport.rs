//! Raft messages over gRPC.

use std::{future::Future, time::Duration};

use bytes::Bytes;
use tonic::{Code, Status};
use weft_proto::v1::RaftCallRequest;

use super::Channels;
use crate::store::{Peer, Transport, TransportError};

#[derive(Clone)]
pub(crate) struct RaftTransport {
    own: u64,
    channels: Channels,
}

impl RaftTransport {
    pub(crate) fn new(own: u64, channels: Channels) -> Self {
        Self { own, channels }
    }
}

impl Transport for RaftTransport {
    fn call(
        &self,
        to: &Peer,
        request: Bytes,
        deadline: Duration,
    ) -> impl Future<Output = Result<Bytes, TransportError>> + Send {
        let (own, address) = (self.own, to.address.clone());
        let line = self.channels.raft(&address, request.len());
        let channels = self.channels.clone();
        async move {
            let line = line.map_err(|error| TransportError::Unreachable {
                address: address.clone(),
                reason: error.to_string(),
            })?;
            let call = line.call(RaftCallRequest { message: request, from: own });
            let answer = tokio::time::timeout(deadline, call).await;
            if let Ok(answer) = &answer {
                channels.note_raft_error(&address, answer.as_ref().err());
            }
            match answer {
                Ok(Ok(response)) => Ok(response.message),
                Ok(Err(status)) => Err(failed(address, deadline, &status)),
                Err(_) => Err(TransportError::Timeout { after: deadline }),
            }
        }
    }
}

fn failed(address: String, after: Duration, status: &Status) -> TransportError {
    let reason = format!("{}: {}", status.code(), status.message());
    match status.code() {
        Code::DeadlineExceeded => TransportError::Timeout { after },
        Code::Cancelled | Code::Unknown | Code::Internal => {
            TransportError::Interrupted { address, reason }
        }
        Code::Ok
        | Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::ResourceExhausted
        | Code::FailedPrecondition
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unimplemented
        | Code::Unavailable
        | Code::DataLoss
        | Code::Unauthenticated => TransportError::Unreachable { address, reason },
    }
}
