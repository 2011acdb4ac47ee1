//! Receives Raft messages.

use futures::{StreamExt as _, stream::BoxStream};
use tonic::{Request, Response, Status, Streaming};
use weft_model::NodeId;
use weft_proto::v1::{RaftCallRequest, RaftCallResponse, raft_service_server::RaftService};

use super::{Answer, Api, caller_of};
use crate::shared::STREAM_LIFETIME;

#[tonic::async_trait]
impl RaftService for Api {
    type ExchangeStream = BoxStream<'static, Result<RaftCallResponse, Status>>;

    async fn call(&self, request: Request<RaftCallRequest>) -> Answer<RaftCallResponse> {
        let sender = sender_of(&request)?;
        self.handle_raft(sender, request.into_inner()).await.map(Response::new)
    }

    async fn exchange(
        &self,
        request: Request<Streaming<RaftCallRequest>>,
    ) -> Answer<Self::ExchangeStream> {
        let (api, sender) = (self.clone(), sender_of(&request)?);
        let requests = request.into_inner().take_until(tokio::time::sleep(STREAM_LIFETIME * 2));
        let responses = requests.then(move |request| {
            let api = api.clone();
            async move { api.handle_raft(sender, request?).await }
        });
        Ok(Response::new(responses.boxed()))
    }
}

impl Api {
    async fn handle_raft(
        &self,
        sender: NodeId,
        RaftCallRequest { message, from }: RaftCallRequest,
    ) -> Result<RaftCallResponse, Status> {
        let manager = self.manager()?;
        // A new manager, or one that is behind, may not have the sender in its state. Then the
        // claimed number is accepted, because the sender has a manager's certificate.
        let from = manager.view().node(sender).map_or(from, |node| node.number);
        Ok(RaftCallResponse { message: manager.store().handle(from, message).await })
    }
}

fn sender_of<T>(request: &Request<T>) -> Result<NodeId, Status> {
    let sender = caller_of(request)?.node();
    sender.ok_or_else(|| Status::permission_denied("only managers can send Raft messages"))
}
