//! Refuses requests with fields that a leader of an earlier release would skip, such as the password
//! of a route.

use weft_client::{Client, pages};
use weft_model::schema::{LEVEL, level_of, release};
use weft_proto::{Message, convert::level, v1};

use crate::error::{CliError, Result};

/// Checks a message of the type `name`.
pub(super) async fn check_understands(
    client: &Client,
    what: &str,
    name: &str,
    message: &impl Message,
) -> Result {
    match level::of_sender(name, message, 0, &[]) < LEVEL {
        true => Ok(()),
        false => check_current(client, what).await,
    }
}

pub(super) async fn check_current(client: &Client, what: &str) -> Result {
    let nodes: Vec<v1::Node> = pages!(client, what, nodes, v1::ListNodesRequest::default())?;
    let old = nodes.iter().find(|it| it.manager.is_some() && level_of(&it.engine_version) < LEVEL);
    old.map_or(Ok(()), |v1::Node { hostname, engine_version, .. }| {
        let why =
            format!("needs Weft {}, and manager {hostname} runs {engine_version}", release(LEVEL));
        Err(CliError::refused(what, why).or_hint("weft cluster upgrade"))
    })
}
