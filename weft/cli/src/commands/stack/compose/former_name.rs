//! Keeps the name of a project behind a symbolic link, if it was deployed under the name of the target.
//! Under the name of the link, the project would start with empty volumes.

use weft_client::{Client, call, pages};
use weft_model::stack;
use weft_operations::volumes::cluster;
use weft_proto::v1;

use super::{
    mounts,
    project::{Project, Source},
};
use crate::{
    commands::{Context, notices::warn, stack::services_of},
    error::Result,
};

const WHAT: &str = "compose";

/// Makes `source` follow links if the cluster has a project of that name.
pub(super) async fn keep(
    client: &Client,
    source: &mut Source,
    context: &mut Context<'_>,
) -> Result {
    if source.given_name().is_some() {
        return Ok(());
    }
    let of_link = source.name().ok();
    source.follows_links = true;
    let former = source.load(&[], &mut Vec::new());
    source.follows_links = match (former, of_link) {
        // The command reports an error in the files, together with their warnings.
        (Err(_), _) => false,
        // The name of the link is not valid for a project.
        (Ok(_), None) => true,
        (Ok(former), Some(of_link)) => {
            let is_kept = former.name != of_link && exists(client, &former).await?;
            if is_kept {
                let name = &former.name;
                let text = format!(
                    "using the existing project {name}, although the link would name it {of_link}; \
                     write `name: {name}` in the file before the link changes"
                );
                warn(&text, context)?;
            }
            is_kept
        }
    };
    Ok(())
}

async fn exists(client: &Client, project: &Project) -> Result<bool> {
    if !services_of(client, WHAT, &project.name).await?.is_empty() {
        return Ok(true);
    }
    let bindings = call!(client, WHAT, bindings.list(v1::ListBindingsRequest {}))?.bindings;
    let nodes: Vec<v1::Node> = pages!(client, WHAT, nodes, v1::ListNodesRequest::default())?;
    let (all, _) = cluster::of_nodes(client, nodes, bindings, false).await;
    let services = &project.active() | &project.inactive();
    let mut names = mounts::names(project);
    names.extend(project.own_volumes().keys().map(|key| format!("{}_{key}", project.name)));
    Ok(all.iter().any(|cluster::Listed { volume, .. }| match stack::name(&volume.labels) {
        Some(stack) => stack == project.name,
        // Of a volume on a node that is away, only the name is known.
        None => {
            names.contains(&volume.name)
                || super::names::owner_of(&volume.name)
                    .is_some_and(|owner| services.contains(owner))
        }
    }))
}
