//! `weft system prune` and `weft container prune`.

use tonic::Status;
use weft_client::{Client, call, request_id};
use weft_docker_types::text::size::human;
use weft_proto::v1;

use super::{
    Context,
    prune_filter::{Matching, print_removed},
    terminal,
};
use crate::{
    args::{container::ContainerPruneArgs, system::SystemPruneArgs},
    error::Result,
};

/// Shown before the confirmation prompt.
const WARNING_CONTAINERS: &str = "WARNING! This will remove all stopped containers.";

/// `weft container prune`
pub async fn containers(
    client: &Client,
    args: &ContainerPruneArgs,
    context: &mut Context<'_>,
) -> Result {
    let only = Matching::new(&args.only, context)?;
    if !args.force && !terminal::confirm(context, WARNING_CONTAINERS)? {
        return Ok(());
    }
    prune_containers(client, "container prune", only.as_ref(), context).await
}

/// `weft system prune`
pub async fn system(client: &Client, args: &SystemPruneArgs, context: &mut Context<'_>) -> Result {
    let only = Matching::new(&args.only, context)?;
    if !args.force && !terminal::confirm(context, &warning(args))? {
        return Ok(());
    }
    let refused = |status: Status| client.refused("system prune", &status);
    prune_containers(client, "system prune", only.as_ref(), context).await?;
    let networks =
        super::network::prune_all(client, "system prune", only.as_ref(), context).await?;
    print_removed("Deleted Networks:", &networks, context)?;
    let mut reclaimed = 0;
    if args.volumes {
        let volumes = match &only {
            Some(only) => only.volumes(client, false).await,
            None => super::volume::prune_anonymous(client).await,
        };
        let volumes = volumes.map_err(refused)?;
        super::volume::print_pruned(&volumes, context)?;
        reclaimed += volumes.reclaimed;
    }
    let images = match &only {
        Some(only) => only.images(client, args.all).await,
        None => super::image::prune_all(client, args.all).await,
    };
    let images = images.map_err(refused)?;
    super::image::print_pruned(&images, context)?;
    reclaimed += images.reclaimed;
    context.line(&format!("Total reclaimed space: {}", human(reclaimed)))
}

fn warning(args: &SystemPruneArgs) -> String {
    let volumes = "all anonymous volumes not used by at least one container";
    let images = match args.all {
        true => "all images without at least one container associated to them",
        false => "all dangling images",
    };
    let mut parts =
        vec!["all stopped containers", "all networks not used by at least one container"];
    parts.extend(args.volumes.then_some(volumes));
    parts.push(images);
    format!("WARNING! This will remove:\n  - {}\n", parts.join("\n  - "))
}

async fn prune_containers(
    client: &Client,
    what: &str,
    only: Option<&Matching>,
    context: &mut Context<'_>,
) -> Result {
    if let Some(only) = only {
        let removed =
            only.containers(client).await.map_err(|status| client.refused(what, &status))?;
        return print_removed("Deleted Containers:", &removed, context);
    }
    let request = v1::PruneContainersRequest { request_id: request_id() };
    let containers = call!(client, what, containers.prune(request))?;
    print_removed("Deleted Containers:", &containers.removed, context)
}
