//! `weft commit`, `weft diff` and `weft export`.

use weft_client::{Client, request_id};
use weft_docker_types::text::escape::{one_line, what};
use weft_proto::v1;

use super::archive;
use crate::{
    args::layer::{CommitArgs, LayerVerb},
    commands::Context,
    error::CliError,
};

/// Runs a command for the writable layer of a container.
pub async fn run(
    client: &Client,
    verb: LayerVerb,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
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

async fn commit(
    client: &Client,
    args: CommitArgs,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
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
    let answer = client.layers().commit(request).await;
    context.line(&answer.map_err(|status| client.refused(&what, &status))?.into_inner().id)
}

async fn diff(
    client: &Client,
    container: String,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    let what = what("diff", &container);
    let answer = client.layers().diff(v1::DiffContainerRequest { container }).await;
    for change in answer.map_err(|status| client.refused(&what, &status))?.into_inner().changes {
        context.line(&one_line(&format!("{} {}", change.kind, change.path)))?;
    }
    Ok(())
}
