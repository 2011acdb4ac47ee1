//! `weft compose down`.

use std::time::{Duration, Instant};

use weft_client::{Client, call, pages, request_id};
use weft_model::stack;
use weft_operations::volumes::cluster;
use weft_proto::v1;

use super::mounts::DIRECTORY;
use crate::{
    args::stack::StackRmArgs,
    commands::{Context, notices::print_notices, stack::remove},
    error::{CliError, Result},
};

const WHAT: &str = "compose down";
/// Time for the nodes to remove the containers of ended tasks, which keep their volumes in use.
const FREE_WITHIN: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(200);

pub(super) async fn run(
    client: &Client,
    project: String,
    volumes: bool,
    context: &mut Context<'_>,
) -> Result {
    remove::stacks(client, &StackRmArgs { stacks: vec![project.clone()], detach: false }, context)
        .await?;
    if !volumes {
        return Ok(());
    }
    let nodes: Vec<v1::Node> = pages!(client, WHAT, nodes, v1::ListNodesRequest::default())?;
    let (mut all, unanswered) = cluster::of_nodes(client, nodes, Vec::new(), false).await;
    // Compose deletes no directory that was mounted.
    all.retain(|it| {
        stack::name(&it.volume.labels) == Some(&project)
            && !it.volume.labels.contains_key(DIRECTORY)
    });
    let (since, mut failed) = (Instant::now(), None);
    for cluster::Listed { volume, node, .. } in all {
        let (client, name) = (&client.on_node(&node), volume.name);
        let result = loop {
            let request = v1::RemoveVolumeRequest {
                name: name.clone(),
                force: false,
                request_id: request_id(),
            };
            match call!(client, WHAT, volumes.remove(request)) {
                Err(_) if since.elapsed() < FREE_WITHIN => tokio::time::sleep(POLL).await,
                result => break result,
            }
        };
        match result {
            Ok(_) => context.line(&format!("Removing volume {name} on {node}"))?,
            Err(error) => context.go_on(&mut failed, error),
        }
    }
    print_notices(&unanswered, context)?;
    failed.or((!unanswered.is_empty()).then_some(CliError::Reported)).map_or(Ok(()), Err)
}
