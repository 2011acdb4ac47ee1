//! Waits until a route answers.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tonic::Status;
use weft_proto::v1;

use crate::source::Source;

/// Longest wait for certificates whose orders go well.
pub const ORDERED_WITHIN: Duration = Duration::from_secs(120);
/// Time for which a problem must last: the first packets to a new task can be lost.
const PROBLEM_LASTS: Duration = Duration::from_secs(4);
const POLL: Duration = Duration::from_millis(200);

/// Returns the last check of a route, once it is ready or its problem lasts.
pub async fn readiness(
    source: &dyn Source,
    route: &str,
    deadline: Instant,
) -> Result<v1::CheckRouteResponse, Status> {
    let mut first_problem = None;
    loop {
        let answer = source.check_route(v1::CheckRouteRequest { route: route.to_owned() }).await?;
        first_problem = first_problem.or(Some(Instant::now())).filter(|_| !answer.ordering);
        let lasts = first_problem.is_some_and(|since| since.elapsed() > PROBLEM_LASTS);
        if answer.problem.is_empty() || lasts || Instant::now() > deadline {
            return Ok(answer);
        }
        sleep(POLL).await;
    }
}
