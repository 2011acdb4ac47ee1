//! `TrafficService`.

use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};
use weft_proto::{
    convert::status::hinted,
    v1::{self, traffic_service_server::TrafficService},
};
use weft_worker_runtime::Phase;

use super::{Reply, Sources, blocking, simulated};
use crate::diagnostics::capture::{self, Filter};

#[tonic::async_trait]
impl TrafficService for Sources {
    type CaptureStream = ReceiverStream<Result<v1::CaptureResponse, Status>>;

    async fn flows(&self, request: Request<v1::ListFlowsRequest>) -> Reply<v1::ListFlowsResponse> {
        let (traffic, stack) =
            (self.traffic.clone().ok_or_else(simulated)?, request.into_inner().stack);
        let mut answer = blocking(move || traffic.flows())
            .await?
            .map_err(|error| Status::unavailable(error.to_string()))?;
        answer.flows.retain(|it| {
            let member = (it.kind() == v1::FlowKind::Member).then_some(&it.destination);
            let mut names =
                [&it.source_stack, &it.destination_stack, &it.source].into_iter().chain(member);
            stack.is_empty() || names.any(|name| name.eq_ignore_ascii_case(&stack))
        });
        Ok(Response::new(answer))
    }

    async fn capture(&self, request: Request<v1::CaptureRequest>) -> Reply<Self::CaptureStream> {
        let v1::CaptureRequest { container, filter, snap_length } = request.into_inner();
        let filter = Filter::parse(&filter).map_err(|why| {
            let hint = "combine protocols, host, net, port and portrange, such as: tcp and not dst port 22";
            hinted(Code::InvalidArgument, format!("invalid filter: {why}"), Some(hint))
        })?;
        let found = self.find_container(&container).await?;
        let Some(pid) = found.status.pid.filter(|_| found.status.phase == Phase::Running) else {
            return Err(hinted(
                Code::FailedPrecondition,
                format!("container {container} is not running"),
                Some("weft ps -a"),
            ));
        };
        let netns = format!("/proc/{pid}/ns/net");
        // The capture would see its own packets.
        if std::fs::read_link(&netns)? == std::fs::read_link("/proc/thread-self/ns/net")? {
            return Err(hinted(
                Code::FailedPrecondition,
                "the container is on the network host",
                Some("run tcpdump on its node"),
            ));
        }
        Ok(Response::new(capture::start(netns.into(), filter, snap_length).await?.into()))
    }
}
