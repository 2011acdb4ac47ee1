//! `weft compose down`.

use std::time::{Duration, Instant};

use weft_client::{Client, call, pages, request_id};
use weft_model::stack;
use weft_operations::volumes::cluster;
use weft_proto::v1;

use super::{defaults::UNNAMED, mounts::DIRECTORY, project};
use crate::{
    args::{compose::ProjectFlags, stack::StackRmArgs},
    commands::{Context, notices::print_notices, stack::remove},
    error::{CliError, Result},
};

const WHAT: &str = "compose down";
/// Time for the nodes to remove the containers of ended tasks, which keep their volumes in use.
const FREE_WITHIN: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(200);

pub(super) async fn run(
    client: &Client,
    flags: &ProjectFlags,
    volumes: bool,
    context: &mut Context<'_>,
) -> Result {
    // A volume keeps the project's label when the files later declare it external.
    let (project, declared) = if volumes {
        let loaded = project::load(flags, &[], &mut Vec::new())?;
        let own = loaded.file.root.entries_of("volumes").filter(|it| !it.1.flag("external"));
        let names = own.map(|(key, it)| {
            it.get("name")
                .map_or_else(|| format!("{}_{key}", loaded.name), |it| it.text().to_owned())
        });
        (loaded.name.clone(), names.collect())
    } else {
        (project::name(flags)?, Vec::new())
    };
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
            && (declared.contains(&it.volume.name) || it.volume.labels.contains_key(UNNAMED))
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
