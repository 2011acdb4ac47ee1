//! The API calls that the wait for a deployment needs, and the result type of its checks.

use futures::stream::BoxStream;
use tonic::Status;
use weft_proto::v1;

pub type Changes = BoxStream<'static, Result<v1::WatchResponse, Status>>;

/// Calls of the API, with the rights of whoever waits.
#[tonic::async_trait]
pub trait Source: Sync {
    async fn watch(&self, request: v1::WatchRequest) -> Result<Changes, Status>;
    /// Returns whether a watch that has failed is worth opening again.
    fn is_retryable(&self, status: &Status) -> bool;
    async fn service(&self, id: &str) -> Result<v1::Service, Status>;
    /// Returns the tasks of all services, if the managers answer.
    async fn tasks(&self) -> Option<Vec<v1::Task>>;
    async fn check_route(
        &self,
        request: v1::CheckRouteRequest,
    ) -> Result<v1::CheckRouteResponse, Status>;
    async fn problems(&self, probe_services: Vec<String>) -> Result<Vec<v1::Problem>, Status>;
    async fn enforcement(
        &self,
        request: v1::EnforcementRequest,
    ) -> Result<v1::EnforcementResponse, Status>;
}

#[derive(Debug, Default)]
pub struct Findings {
    pub failure: Option<v1::DeploymentFailure>,
    pub warnings: Vec<String>,
}
