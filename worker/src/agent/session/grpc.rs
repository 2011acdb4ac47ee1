//! The session over gRPC with mutual TLS.

use std::net::SocketAddr;

use tokio::sync::mpsc;
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};
use weft_identity::{HostPort, LiveIdentity, connect_error, session_channel};
use weft_proto::{
    convert,
    session::{FromWorker, ToWorker},
    v1::dispatcher_service_client::DispatcherServiceClient,
};

use super::{Dial, Ended, Pipe, QUEUE};

/// Opens sessions with the node's certificate.
pub struct GrpcDial {
    identity: LiveIdentity,
}

impl GrpcDial {
    /// Uses the current certificate for each session.
    pub fn new(identity: LiveIdentity) -> Self {
        Self { identity }
    }
}

impl Dial for GrpcDial {
    async fn dial(&mut self, manager: SocketAddr) -> Result<Pipe, Ended> {
        let address: HostPort = manager.to_string().parse().map_err(|e| format!("{e}"))?;
        // The leader keeps the assignments small. A node that refused them could not even be told
        // to remove what makes them large.
        let mut client = DispatcherServiceClient::new(session_channel(&self.identity, &address))
            .max_decoding_message_size(usize::MAX);
        let (up, outgoing) = mpsc::channel(QUEUE);
        let (to_worker, down) = mpsc::channel(QUEUE);
        let requests = ReceiverStream::new(outgoing).map(|message: FromWorker| message.to_wire());
        let mut responses =
            client.session(requests).await.map_err(|status| ended(manager, &status))?.into_inner();
        weft_proto::task::spawn(async move {
            loop {
                let message = match responses.message().await {
                    Ok(Some(message)) => ToWorker::from_wire(message).map_err(Ended::from),
                    Ok(None) => return,
                    Err(status) => Err(ended(manager, &status)),
                };
                let last = message.is_err();
                if to_worker.send(message).await.is_err() || last {
                    return;
                }
            }
        });
        Ok(Pipe { up, down })
    }
}

fn ended(manager: SocketAddr, status: &tonic::Status) -> Ended {
    let cause = connect_error(status).map(|error| weft_model::error::chain(error));
    let why = format!("manager {manager}: {}", cause.as_deref().unwrap_or(status.message()));
    let (removed, copy) =
        (convert::status::is_not_member(status), convert::status::is_copy(status));
    let address_taken =
        convert::details::reason_of(status) == Some(convert::reason::Reason::AddressInUse);
    Ended { why, removed, copy, address_taken }
}
