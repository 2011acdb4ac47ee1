//! Prints what a command has opened, and waits until what it has closed is closed on every node.

use weft_client::Client;
pub(super) use weft_manager_converge::Wait;
use weft_manager_converge::{NEW_RULES, enforcement};
use weft_proto::convert::access::OPEN_ACCESS;

use super::{
    Context, notices,
    verdict::{self, Managers},
};
use crate::{args::rollout::RestrictionArgs, error::Result};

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

pub(super) fn for_rollback(client: &Client, args: RestrictionArgs) -> Client {
    client.allowing(args.yes.then_some(OPEN_ACCESS))
}
