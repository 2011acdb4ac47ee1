//! `weft image ...` and its short forms.

mod archive;
pub mod credentials;
pub mod destination;
pub mod layer;
mod missing;
pub mod pin;
pub(super) mod progress;
mod send;
pub mod tool;
mod transfer;
pub mod usage;

use tonic::{Code, Status};
use weft_client::{Client, once, request_id, status::is_forbidden};
use weft_docker_types::{
    json::{self as docker, Trunc, image::familiar},
    text::{
        escape::{one_line, what},
        size::human,
    },
};
use weft_operations::images::{get, lookup, parse_config, selected};
use weft_proto::v1;

pub use missing::create_container;

use super::{
    Context, details,
    prune_filter::{Matching, print_removed},
    style, terminal,
};
use crate::{
    args::image::{
        HistoryArgs, ImageCommand, ImageInspectArgs, ImagePruneArgs, ImageRmArgs, ImageVerb,
        ImagesArgs, TagArgs,
    },
    error::{CliError, Result},
    output::list::{Style, print},
};

/// Shown before the confirmation prompt.
const WARNING: &str = "WARNING! This will remove all dangling images.";
const WARNING_ALL: &str =
    "WARNING! This will remove all images without at least one container associated to them.";

/// Runs an image command.
pub async fn run(client: &Client, command: ImageCommand, context: &mut Context<'_>) -> Result {
    match command {
        ImageCommand::Ls(args) => images(client, &args, context).await,
        ImageCommand::Inspect(args) => inspect_images(client, &args, context).await,
        ImageCommand::Rm(args) => rm(client, &args, context).await,
        ImageCommand::Verb(command) => verb(client, command, context).await,
        ImageCommand::Send(args) => send::send(client, &args, context).await,
        ImageCommand::Prune(args) => prune(client, &args, context).await,
    }
}

/// Runs an image command that also exists without `image`.
pub async fn verb(client: &Client, command: ImageVerb, context: &mut Context<'_>) -> Result {
    match command {
        ImageVerb::Pull(args) => transfer::pull(client, &args, context).await,
        ImageVerb::Push(args) => transfer::push(client, &args, context).await,
        ImageVerb::Tag(args) => tag(client, args).await,
        ImageVerb::Load(args) => archive::load(client, &args, context).await,
        ImageVerb::Save(args) => archive::save(client, args, context).await,
        ImageVerb::History(args) => history(client, &args, context).await,
    }
}

/// `weft images`
pub async fn images(client: &Client, args: &ImagesArgs, context: &mut Context<'_>) -> Result {
    let mut given = args.list.filters.clone();
    given.extend(args.name.iter().map(|name| ("reference".to_owned(), name.clone())));
    let images = selected(client, &given).await?;
    let format = args.list.format.as_deref().unwrap_or_default();
    let digests = args.digests || format.contains(".Digest");
    let (now, trunc) = ((context.now)(), Trunc::unless(args.list.no_trunc));
    let rows: Vec<_> =
        images.iter().flat_map(|image| docker::image::rows(image, now, trunc, digests)).collect();
    let columns = match args.digests {
        true => docker::image::COLUMNS_WITH_DIGESTS,
        false => docker::image::COLUMNS,
    };
    print(columns, &rows, style(&args.list), context.out)
}

async fn inspect_images(
    client: &Client,
    args: &ImageInspectArgs,
    context: &mut Context<'_>,
) -> Result {
    details::print(&args.images, args.format.as_deref(), context, async |name| {
        let (image, config) = get(client, &what("image inspect", name), name).await?;
        Ok(docker::image::Image::new(image, &config))
    })
    .await
}

async fn history(client: &Client, args: &HistoryArgs, context: &mut Context<'_>) -> Result {
    let what = what("history", &args.image);
    let found = lookup(client, &what, &args.image).await?;
    let (image, config) = (found.image.unwrap_or_default(), parse_config(&what, &found.config)?);
    let trunc = Trunc::unless(args.no_trunc);
    let rows = docker::image::history(&image, &found.layer_sizes, &config, (context.now)(), trunc);
    let style = Style { format: args.format.as_deref(), quiet: args.quiet };
    print(docker::image::HISTORY, &rows, style, context.out)
}

async fn tag(client: &Client, args: TagArgs) -> Result {
    let what = what("tag", &args.source);
    let request =
        v1::TagImageRequest { image: args.source, name: args.target, request_id: request_id() };
    once!(client, &what, images.tag(request))?;
    Ok(())
}

/// `weft rmi`
pub async fn rm(client: &Client, args: &ImageRmArgs, context: &mut Context<'_>) -> Result {
    let mut failed = None;
    for name in &args.images {
        let request = v1::RemoveImageRequest {
            image: name.clone(),
            force: args.force,
            only_unused: false,
            request_id: request_id(),
        };
        match client.images().remove(request).await {
            Ok(answer) => {
                let answer = answer.into_inner();
                for name in &answer.untagged {
                    context.line(&format!("Untagged: {}", one_line(&familiar(name))))?;
                }
                for id in &answer.deleted {
                    context.line(&format!("Deleted: {}", one_line(id)))?;
                }
            }
            Err(status) => {
                let error = CliError::from(client.refused(&what("rmi", name), &status));
                // As in Docker, a missing image is reported, but no failure.
                if args.force && status.code() == Code::NotFound {
                    error.report(context.err);
                } else {
                    context.go_on(&mut failed, error);
                }
            }
        }
    }
    failed.map_or(Ok(()), Err)
}

async fn prune(client: &Client, args: &ImagePruneArgs, context: &mut Context<'_>) -> Result {
    let only = Matching::new(&args.only, context)?;
    let warning = if args.all { WARNING_ALL } else { WARNING };
    if !args.force && !terminal::confirm(context, warning)? {
        return Ok(());
    }
    let answer = match only {
        Some(only) => only.images(client, args.all).await,
        None => {
            let request = v1::PruneImagesRequest { all: args.all, request_id: request_id() };
            client.images().prune(request).await.map(tonic::Response::into_inner)
        }
    };
    let answer = answer.map_err(|status| client.refused("image prune", &status))?;
    print_pruned(&answer, context)?;
    context.line(&format!("Total reclaimed space: {}", human(answer.reclaimed)))
}

/// Removes unused images for `system prune`. A client that may not change images removes none.
pub async fn prune_all(client: &Client, all: bool) -> Result<v1::PruneImagesResponse, Status> {
    match client.images().prune(v1::PruneImagesRequest { all, request_id: request_id() }).await {
        Ok(answer) => Ok(answer.into_inner()),
        Err(status) if is_forbidden(&status) => Ok(v1::PruneImagesResponse::default()),
        Err(status) => Err(status),
    }
}

/// Prints the names and digests of removed images.
pub fn print_pruned(pruned: &v1::PruneImagesResponse, context: &mut Context<'_>) -> Result {
    super::notices::print_notices(&pruned.warnings, context)?;
    let untagged = pruned.untagged.iter().map(|name| format!("untagged: {}", familiar(name)));
    let deleted = pruned.deleted.iter().map(|id| format!("deleted: {id}"));
    print_removed("Deleted Images:", &untagged.chain(deleted).collect::<Vec<_>>(), context)
}
