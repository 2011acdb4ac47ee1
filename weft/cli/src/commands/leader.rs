//! Refuses requests with fields that a leader of an earlier release would skip, such as the password
//! of a route.

use weft_client::{Client, pages};
use weft_model::schema::{level_of, release};
use weft_proto::{Message, convert::level, v1};

use crate::error::{CliError, Result};

/// Checks a message of the type `name`.
pub(super) async fn check_understands(
    client: &Client,
    what: &str,
    name: &str,
    message: &impl Message,
) -> Result {
    match level::of_sender(name, message, 0, &[]) {
        // The settings of earlier releases guard nothing.
        ..=2 => Ok(()),
        level => check_release(client, what, release(level)).await,
    }
}

/// Checks that all managers run the `needed` release, or a later one.
pub(super) async fn check_release(client: &Client, what: &str, needed: &str) -> Result {
    let nodes: Vec<v1::Node> = pages!(client, what, nodes, v1::ListNodesRequest::default())?;
    let old = nodes
        .iter()
        .find(|it| it.manager.is_some() && level_of(&it.engine_version) < level_of(needed));
    old.map_or(Ok(()), |v1::Node { hostname, engine_version, .. }| {
        let why = format!("needs Weft {needed}, and manager {hostname} runs {engine_version}");
        Err(CliError::refused(what, why).or_hint("weft cluster upgrade"))
    })
}

/// Returns whether all nodes run the `needed` release, or a later one.
pub(super) async fn all_nodes_run(client: &Client, what: &str, needed: &str) -> Result<bool> {
    let nodes: Vec<v1::Node> = pages!(client, what, nodes, v1::ListNodesRequest::default())?;
    Ok(nodes.iter().all(|node| level_of(&node.engine_version) >= level_of(needed)))
}
