//! Reads the leader's problems.

use tonic::Status;
use weft_client::Client;
use weft_proto::v1::{self, Severity};

/// See [`v1::ListProblemsRequest`].
pub async fn list(
    client: &Client,
    probe_services: Vec<String>,
) -> Result<Vec<v1::Problem>, Status> {
    Ok(client
        .problems()
        .list(v1::ListProblemsRequest { probe_services })
        .await?
        .into_inner()
        .problems)
}

/// After a rollback the service is healthy again, although its owner gets an alert.
pub fn is_present(problem: &v1::Problem) -> bool {
    problem.severity() >= Severity::Warning && problem.kind != "rollback"
}
