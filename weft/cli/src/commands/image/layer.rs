//! `weft commit`, `weft diff` and `weft export`.

use weft_client::{Client, once, request_id};
use weft_docker_types::text::escape::{one_line, what};
use weft_proto::v1;

use super::archive;
use crate::{
    args::layer::{CommitArgs, LayerVerb},
    commands::Context,
    error::Result,
};

/// Runs a command for the writable layer of a container.
pub async fn run(client: &Client, verb: LayerVerb, context: &mut Context<'_>) -> Result {
    match verb {
        LayerVerb::Commit(args) => commit(client, args, context).await,
        LayerVerb::Diff { container } => diff(client, container, context).await,
        LayerVerb::Export { output, container } => {
            let mut stub = client.layers();
            let call = stub.export(v1::ExportContainerRequest { container });
            archive::receive(client, ("export", "CONTAINER"), call, output, context).await
        }
    }
}

async fn commit(client: &Client, args: CommitArgs, context: &mut Context<'_>) -> Result {
    let what = what("commit", &args.container);
    let request = v1::CommitContainerRequest {
        container: args.container,
        name: args.name.unwrap_or_default(),
        author: args.author.unwrap_or_default(),
        message: args.message.unwrap_or_default(),
        changes: args.change,
        pause: args.pause && !args.no_pause,
        request_id: request_id(),
    };
    context.line(&once!(client, &what, layers.commit(request))?.id)
}

async fn diff(client: &Client, container: String, context: &mut Context<'_>) -> Result {
    let what = what("diff", &container);
    for change in once!(client, &what, layers.diff(v1::DiffContainerRequest { container }))?.changes
    {
        context.line(&one_line(&format!("{} {}", change.kind, change.path)))?;
    }
    Ok(())
}
