//! Reads the leader's problems.

use tonic::{Code, Status};
use weft_client::Client;
use weft_proto::v1::{self, Severity};

/// See [`v1::ListProblemsRequest`].
pub async fn list(
    client: &Client,
    probe_services: Vec<String>,
) -> Result<Vec<v1::Problem>, Status> {
    match client.problems().list(v1::ListProblemsRequest { probe_services }).await {
        Err(status) if matches!(status.code(), Code::Unimplemented | Code::PermissionDenied) => {
            Ok(vec![v1::Problem {
                kind: "cluster".to_owned(),
                cause: NO_JUDGE.to_owned(),
                severity: Severity::Unknown.into(),
                text: "a manager runs a release before 0.5.0, so only the problems of nodes and \
                       tasks are known"
                    .to_owned(),
                hint: "weft cluster upgrade".to_owned(),
                ..Default::default()
            }])
        }
        answer => Ok(answer?.into_inner().problems),
    }
}

/// Cause of the entry that stands for the list of a manager that has none.
pub(crate) const NO_JUDGE: &str = "version";

/// After a rollback the service is healthy again, although its owner gets an alert.
pub fn is_present(problem: &v1::Problem) -> bool {
    problem.severity() >= Severity::Warning && problem.kind != "rollback"
}
