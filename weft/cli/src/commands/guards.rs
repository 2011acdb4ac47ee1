//! Prints what a command has opened, and waits until what it has closed is closed on every node.

use std::io::IsTerminal as _;

use tonic::Status;
use weft_client::Client;
use weft_docker_types::text::escape::one_line;
pub(super) use weft_manager_converge::Wait;
use weft_manager_converge::{NEW_RULES, enforcement};
use weft_proto::convert::{details::reason_of, reason::Reason};

use super::{
    Context, notices, terminal,
    verdict::{self, Managers},
};
use crate::{
    args::rollout::RestrictionArgs,
    error::{CliError, Result},
};

/// Reports the changes since the last call.
pub(super) async fn settle(client: &Client, wait: Wait, context: &mut Context<'_>) -> Result {
    let changes = client.take_access_changes();
    for notice in changes.iter().flat_map(|change| &change.notices) {
        notices::warn_once(notice, context)?;
    }
    let restrictions = changes.into_iter().filter_map(|change| change.restricted).collect();
    let findings = enforcement(&Managers(client), restrictions, wait).await;
    verdict::report(findings.map_err(|status| client.refused(NEW_RULES, &status))?, context)
}

/// Sends a rollback, and at a terminal asks before it opens anything. `send` gets `refuse_if_opens`.
pub(super) async fn roll_back<T>(
    client: &Client,
    what: &str,
    args: RestrictionArgs,
    send: impl AsyncFn(bool) -> Result<T, Status>,
    context: &mut Context<'_>,
) -> Result<T> {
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
