//! Creates containers for `run` and `create`, and pulls their images if the node does not have
//! them.

use std::io::{self, Write};

use tonic::Status;
use weft_client::{Client, request_id, retry};
use weft_docker_types::{json::image::familiar, text::escape::one_line};
use weft_model::spec::ROOTFS;
use weft_operations::images::other_platform;
use weft_proto::{convert::status::is_missing_image, v1};

use super::{credentials, transfer};
use crate::{
    args::{image::PullPolicy, run::SpecArgs},
    commands::Context,
    error::{CliError, Result},
};

/// Creates a container. By the policy of `--pull`, pulls the image before, or if it is missing.
pub async fn create_container(
    client: &Client,
    args: &SpecArgs,
    spec: v1::RunSpec,
    command: &str,
    context: &mut Context<'_>,
) -> Result<v1::CreateContainerResponse> {
    let image = spec.container.as_ref().map_or("", |container| &container.image);
    let refused = |status: Status| CliError::from(client.refused(command, &status));
    let request = v1::CreateContainerRequest {
        spec: Some(spec.clone()),
        starts_next: command == "run",
        platform_chosen: args.platform.is_some(),
        ..Default::default()
    };
    let is_directory = image.starts_with(ROOTFS);
    if is_directory && args.platform.is_some() {
        return Err(CliError::usage("--platform", "cannot be combined with rootfs:DIR"));
    }
    if args.pull == PullPolicy::Always && !is_directory {
        pull(client, args, image, command, context).await?;
        return create(client, &request).await.map_err(refused);
    }
    let other = match &args.platform {
        Some(platform) => other_platform(client, image, platform).await,
        None => None,
    };
    match (other, args.pull) {
        (Some(other), PullPolicy::Never) => {
            let why = format!("the local image {} is for {other}", familiar(image));
            return Err(CliError::refused(command, one_line(&why)));
        }
        (Some(_), _) => {}
        (None, policy) => match create(client, &request).await {
            Err(status) if policy == PullPolicy::Missing && is_missing_image(&status) => {}
            answer => return answer.map_err(refused),
        },
    }
    if !args.quiet {
        let name = one_line(&familiar(image));
        writeln!(context.err, "Unable to find image '{name}' locally")?;
    }
    pull(client, args, image, command, context).await?;
    create(client, &request).await.map_err(refused)
}

async fn create(
    client: &Client,
    request: &v1::CreateContainerRequest,
) -> Result<v1::CreateContainerResponse, Status> {
    let request = v1::CreateContainerRequest { request_id: request_id(), ..request.clone() };
    retry!(client, containers.create(request)).await
}

/// Pulls the image with progress on standard error: standard output belongs to the container.
async fn pull(
    client: &Client,
    args: &SpecArgs,
    image: &str,
    command: &str,
    context: &mut Context<'_>,
) -> Result {
    let request = v1::PullImageRequest {
        name: image.to_owned(),
        platform: args.platform.clone().unwrap_or_default(),
        credentials: credentials::of_image(image, context),
    };
    let (mut sink, terminal) = (io::sink(), context.terminal.err);
    let out: &mut (dyn Write + Send) = if args.quiet { &mut sink } else { &mut *context.err };
    transfer::download(client, command, request, terminal, out).await.map(drop)
}
