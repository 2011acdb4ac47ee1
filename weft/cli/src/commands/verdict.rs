//! Connects the waits of `weft_manager_converge` with the managers and the terminal.

use futures::StreamExt as _;
use tonic::{Code, Status};
use weft_client::{Client, pages, retry};
use weft_manager_converge::{Changes, Findings, Source};
use weft_proto::v1;

use super::{Context, notices::warn};
use crate::error::{CliError, Result};

pub(super) struct Managers<'a>(pub &'a Client);

#[tonic::async_trait]
impl Source for Managers<'_> {
    async fn watch(&self, request: v1::WatchRequest) -> Result<Changes, Status> {
        Ok(self.0.watch().watch(request).await?.into_inner().boxed())
    }

    fn is_retryable(&self, status: &Status) -> bool {
        matches!(
            status.code(),
            Code::Unavailable
                | Code::Unknown
                | Code::Cancelled
                | Code::Internal
                | Code::ResourceExhausted
        )
    }

    async fn service(&self, id: &str) -> Result<v1::Service, Status> {
        let request = v1::GetServiceRequest { service: id.to_owned() };
        Ok(self.0.services().get(request).await?.into_inner().service.unwrap_or_default())
    }

    async fn check_route(
        &self,
        request: v1::CheckRouteRequest,
    ) -> Result<v1::CheckRouteResponse, Status> {
        retry!(self.0, routes.check(request)).await
    }

    async fn tasks(&self) -> Option<Vec<v1::Task>> {
        pages!(self.0, "service ps", tasks, v1::ListTasksRequest::default()).ok()
    }

    async fn problems(&self, probe_services: Vec<String>) -> Result<Vec<v1::Problem>, Status> {
        weft_operations::problems::list(self.0, probe_services).await
    }

    async fn enforcement(
        &self,
        request: v1::EnforcementRequest,
    ) -> Result<v1::EnforcementResponse, Status> {
        retry!(self.0, policies.enforcement(request)).await
    }
}

/// Prints the warnings, and returns the failure.
pub(super) fn report(findings: Findings, context: &mut Context<'_>) -> Result {
    findings.warnings.iter().try_for_each(|warning| warn(warning, context))?;
    findings.failure.map(error).map_or(Ok(()), Err)
}

pub(super) fn error(failure: v1::DeploymentFailure) -> CliError {
    CliError::refused(failure.subject, failure.reason).or_hint(failure.hint)
}
