//! Waits until what a change has closed is closed on every node.

use std::time::Duration;

use tokio::time::Instant;
use tonic::Status;
use weft_proto::{facts::node, v1};

use crate::source::{Findings, Source};

pub const NEW_RULES: &str = "the new rules";
/// Covers the restart of a daemon.
const PATIENCE: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    ForNodes,
    No,
}

/// Nodes that are down only cause a warning: nobody expects them.
pub async fn enforcement(
    source: &dyn Source,
    restrictions: Vec<v1::EnforcementRequest>,
    wait: Wait,
) -> Result<Findings, Status> {
    let is_awaited = |node: &v1::enforcement_response::Node| {
        wait == Wait::ForNodes && node.state() != v1::NodeState::Down
    };
    let deadline = Instant::now() + PATIENCE;
    let mut late = Vec::new();
    let mut warnings = Vec::new();
    for request in restrictions {
        let nodes = loop {
            let nodes = source.enforcement(request.clone()).await?.nodes;
            if !nodes.iter().any(is_awaited) || Instant::now() > deadline {
                break nodes;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        for behind in nodes {
            let place = format!(
                "{} on {} ({})",
                behind.lacking.join(", "),
                behind.hostname,
                node::state(behind.state())
            );
            if is_awaited(&behind) {
                late.push(place);
            } else if behind.state() != v1::NodeState::Ready {
                warnings.push(format!("{NEW_RULES} are not in force for {place}"));
            }
        }
    }
    let failure = (!late.is_empty()).then(|| v1::DeploymentFailure {
        subject: NEW_RULES.to_owned(),
        reason: format!("stored, but not in force for {}", late.join("; ")),
        hint:
            "they apply as soon as the node takes them; there, start the daemon or run weft doctor"
                .to_owned(),
    });
    Ok(Findings { failure, warnings })
}
