//! `TraceService`.

use std::fs;

use tonic::{Code, Request, Response};
use weft_model::spec::{Field, Invalid};
use weft_proto::{
    convert::status::{hinted, invalid},
    v1::{TraceRequest, TraceResponse, trace_service_server::TraceService},
};
use weft_worker_runtime::Phase;

use super::{Reply, Sources, blocking};
use crate::{diagnostics::trace::Trace, network::desired::AssignmentIndex};

#[tonic::async_trait]
impl TraceService for Sources {
    async fn trace(&self, request: Request<TraceRequest>) -> Reply<TraceResponse> {
        let TraceRequest { container, destination, port, ipv6 } = request.into_inner();
        let port = u16::try_from(port)
            .map_err(|_| invalid(&Invalid::new(Field::TracedPort, port, "at most 65535")))?;
        let found = self.find_container(&container).await?;
        let Some(pid) = found.status.pid.filter(|_| found.status.phase == Phase::Running) else {
            let text = format!("container {container} is not running");
            return Err(hinted(Code::FailedPrecondition, text, Some("weft ps -a")));
        };
        let netns = fs::File::open(format!("/proc/{pid}/ns/net"))?;
        let etc = self.state_dir.join("containers").join(found.id.as_str()).join("etc");
        let assignments = self.assigned.borrow().1.clone();
        let faults = self.faults.as_ref().map(|faults| faults.in_force()).unwrap_or_default();
        let hops = blocking(move || {
            let assigned = AssignmentIndex::new(&assignments);
            Trace { netns, etc, assigned, faults, port, ipv6, task: found.id.as_str().parse().ok() }
                .run(&destination)
        });
        Ok(Response::new(TraceResponse { hops: hops.await? }))
    }
}
