//! `LocalFaultService`.

use tonic::{Request, Response};
use weft_model::Rejected;
use weft_proto::{
    convert::status::{refused, with_hint},
    v1::{self, local_fault_service_server::LocalFaultService},
};

use super::{Reply, Sources, simulated};

#[tonic::async_trait]
impl LocalFaultService for Sources {
    async fn list(&self, _: Request<v1::ListFaultsRequest>) -> Reply<v1::ListFaultsResponse> {
        let faults = self.faults.as_ref().ok_or_else(simulated)?.list().await;
        Ok(Response::new(v1::ListFaultsResponse { faults, next_page_token: String::new() }))
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveFaultRequest>,
    ) -> Reply<v1::RemoveFaultResponse> {
        let (faults, request) = (self.faults.as_ref().ok_or_else(simulated)?, request.into_inner());
        let ids = faults.in_force().into_iter().map(|fault| fault.id);
        let ids: Vec<_> =
            ids.filter(|id| request.all || request.fault.parse() == Ok(*id)).collect();
        if ids.is_empty() && !request.all {
            let missing = Rejected::NotFound { kind: "fault".to_owned(), name: request.fault };
            return Err(with_hint(refused(&missing), "weft fault ls --local"));
        }
        let removed = ids.iter().map(ToString::to_string).collect();
        faults.remove(ids).await;
        Ok(Response::new(v1::RemoveFaultResponse { removed, warnings: Vec::new() }))
    }
}
