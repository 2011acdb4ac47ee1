//! `config --request`: prints the request of a deployment, for a tool that sends it.

use weft_client::Client;
use weft_proto::convert::json;

use super::{deploy, files};
use crate::{
    args::{
        rollout::WaitArgs,
        stack::{DeployFlags, ResolveImage, StackConfigArgs, StackDeployArgs},
    },
    commands::Context,
    error::{CliError, Result},
    stack_file::Deployment,
};

const WHAT: &str = "--request";

pub(super) async fn of_stack(
    client: &Client,
    args: StackConfigArgs,
    context: &mut Context<'_>,
) -> Result {
    let flags = DeployFlags {
        plan: false,
        with_registry_auth: args.with_registry_auth,
        resolve_image: ResolveImage::Always,
        pause_after: None,
        wait: WaitArgs { detach: false, quiet: true },
    };
    let args = StackDeployArgs {
        files: args.files,
        prune: args.prune,
        build: false,
        builder: None,
        flags,
        stack: args.stack,
    };
    let mut deployment = files::deployment(&args, context)?;
    let before = deploy::services(client, WHAT).await?;
    deploy::complete(client, WHAT, &mut deployment, &before, &args.flags, context).await?;
    print(client, deployment, &before, &args.flags, context).await
}

/// Prints no request ID: with one, the managers would take a second use of the file for a retry.
pub(super) async fn print(
    client: &Client,
    mut deployment: Deployment,
    before: &deploy::Services,
    flags: &DeployFlags,
    context: &mut Context<'_>,
) -> Result {
    let request = deploy::finish(client, &mut deployment, before, flags, context).await?;
    let text = serde_json::to_string_pretty(&json::of_deployment(&request));
    context.line(&text.map_err(|error| CliError::refused(WHAT, error))?)
}
