//! Prints what a command has opened, and waits until what it has closed is closed on every node.

use std::{io::IsTerminal as _, time::Duration};

use tokio::time::Instant;
use tonic::Status;
use weft_client::{Client, call};
use weft_docker_types::{json::node, text::escape::one_line};
use weft_proto::{
    convert::{details::reason_of, reason::Reason},
    v1,
};

use super::{Context, leader, notices, terminal};
use crate::{
    args::rollout::RestrictionArgs,
    error::{CliError, Result},
};

const WHAT: &str = "the new rules";
/// Covers the restart of a daemon.
const PATIENCE: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    ForNodes,
    No,
}

/// Reports the changes since the last call. Nodes that are down only cause a warning: nobody expects them.
pub(super) async fn settle(client: &Client, wait: Wait, context: &mut Context<'_>) -> Result {
    let changes = client.take_access_changes();
    for notice in changes.iter().flat_map(|change| &change.notices) {
        notices::warn_once(notice, context)?;
    }
    let is_awaited = |node: &v1::enforcement_response::Node| {
        wait == Wait::ForNodes && node.state() != v1::NodeState::Down
    };
    let deadline = Instant::now() + PATIENCE;
    let mut late = Vec::new();
    for request in changes.into_iter().filter_map(|change| change.restricted) {
        let nodes = loop {
            let nodes = call!(client, WHAT, policies.enforcement(request.clone()))?.nodes;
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
                notices::warn(&format!("{WHAT} are not in force for {place}"), context)?;
            }
        }
    }
    if late.is_empty() {
        return Ok(());
    }
    Err(CliError::refused(WHAT, format!("stored, but not in force for {}", late.join("; ")))
        .or_hint(
            "they apply as soon as the node takes them; there, start the daemon or run weft doctor",
        ))
}

/// Sends a rollback, and at a terminal asks before it opens anything. `send` gets `refuse_if_opens`.
pub(super) async fn roll_back<T>(
    client: &Client,
    what: &str,
    args: RestrictionArgs,
    send: impl AsyncFn(bool) -> Result<T, Status>,
    context: &mut Context<'_>,
) -> Result<T> {
    if args.keep_restrictions {
        leader::check_release(client, what, "0.5.0").await?;
    }
    let asks = !args.yes
        && !args.keep_restrictions
        && context.terminal.err
        && std::io::stdin().is_terminal();
    let mut answer = send(asks).await;
    if let Err(status) = &answer
        && asks
        && reason_of(status) == Some(Reason::OpensAccess)
    {
        if !terminal::confirm(context, &format!("WARNING! {}", one_line(status.message())))? {
            return Err(CliError::refused(what, "nothing was changed")
                .or_hint("to roll back all but the restrictions, add --keep-restrictions"));
        }
        answer = send(false).await;
    }
    Ok(answer.map_err(|status| client.refused(what, &status))?)
}
