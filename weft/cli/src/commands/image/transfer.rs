//! `weft pull` and `weft push`.

use std::io::{self, Write};

use tonic::{Code, Status};
use weft_client::Client;
use weft_docker_types::{
    json::image::familiar,
    text::escape::{one_line, what},
};
use weft_image::name::{DOCKER_HUB, ImageName};
use weft_model::spec::OCI_LAYOUT;
use weft_proto::v1::{self, pull_image_response, push_image_response};

use super::{credentials, progress::Printer};
use crate::{
    args::image::{PullArgs, PushArgs},
    commands::Context,
    error::{CliError, Result},
};

pub(super) async fn pull(client: &Client, args: &PullArgs, context: &mut Context<'_>) -> Result {
    let what = what("pull", &args.image);
    if !args.image.starts_with(OCI_LAYOUT) {
        parse(&what, &args.image)?;
        if !args.quiet && !has_tag(&args.image) {
            context.line("Using default tag: latest")?;
        }
    }
    let request = v1::PullImageRequest {
        name: crate::commands::run_spec::image(&args.image)?,
        platform: args.platform.clone().unwrap_or_default(),
        credentials: credentials::of_image(&args.image, context),
    };
    let (mut sink, terminal) = (io::sink(), context.terminal.out);
    let out: &mut (dyn Write + Send) = if args.quiet { &mut sink } else { &mut *context.out };
    let pulled = download(client, &what, request, terminal, out).await?;
    context.line(&one_line(&pulled.name))
}

fn parse(what: &str, image: &str) -> Result<ImageName> {
    ImageName::parse(image).map_err(|error| CliError::refused(what, error))
}

/// Returns whether a name has a tag or digest. A colon further ahead belongs to the host.
fn has_tag(image: &str) -> bool {
    image.rsplit('/').next().is_some_and(|last| last.contains([':', '@']))
}

/// Converts the status of a call for which the daemon asks a registry.
fn refused_by_registry(client: &Client, what: &str, image: &str, status: &Status) -> CliError {
    let error = client.refused(what, status);
    CliError::from(match ImageName::parse(image) {
        Ok(name) if status.code() == Code::Unauthenticated => {
            let host =
                if name.host == DOCKER_HUB { String::new() } else { format!(" {}", name.host) };
            error.with_hint(format!("weft login{host}"))
        }
        _ => error,
    })
}

/// Pulls an image and prints the progress like Docker.
pub(super) async fn download(
    client: &Client,
    what: &str,
    request: v1::PullImageRequest,
    terminal: bool,
    out: &mut (dyn Write + Send),
) -> Result<v1::PulledImage> {
    let image = request.name.clone();
    let refused = |status: Status| refused_by_registry(client, what, &image, &status);
    // A layout has no registry to name.
    let mut source = ImageName::parse(&image).ok();
    let mut events = client.images().pull(request).await.map_err(refused)?.into_inner();
    let mut printer = Printer::new(terminal);
    while let Some(event) = events.message().await.map_err(refused)? {
        // Not before the registry has answered: the image may not exist.
        if let Some(name) = source.take() {
            writeln!(out, "{}: Pulling from {}", name.reference(), name.repository)?;
        }
        match event.event {
            Some(pull_image_response::Event::Layer(layer)) => printer.update(layer, out)?,
            Some(pull_image_response::Event::Pulled(pulled)) => {
                printer.finish(out)?;
                if !pulled.digest.is_empty() {
                    writeln!(out, "Digest: {}", one_line(&pulled.digest))?;
                }
                let status =
                    if pulled.new { "Downloaded newer image" } else { "Image is up to date" };
                writeln!(out, "Status: {status} for {}", one_line(&familiar(&pulled.name)))?;
                out.flush()?;
                return Ok(pulled);
            }
            None => {}
        }
    }
    Err(CliError::refused(what, "the daemon ended the pull"))
}

pub(super) async fn push(client: &Client, args: &PushArgs, context: &mut Context<'_>) -> Result {
    let what = what("push", &args.image);
    let name = parse(&what, &args.image)?;
    let names = if args.all_tags {
        if has_tag(&args.image) {
            return Err(CliError::usage("--all-tags", "cannot be combined with a tag"));
        }
        all_tags(client, &what, &name).await?
    } else {
        if !args.quiet && !has_tag(&args.image) {
            context.line("Using default tag: latest")?;
        }
        vec![name.clone()]
    };
    if !args.quiet {
        context.line(&format!("The push refers to repository [{}]", without_tag(&name)))?;
    }
    let credentials = credentials::of_image(&args.image, context);
    for name in &names {
        let (name, credentials) = (name.to_string(), credentials.clone());
        let request = v1::PushImageRequest { name, credentials };
        let (mut sink, terminal) = (io::sink(), context.terminal.out);
        let out: &mut (dyn Write + Send) = if args.quiet { &mut sink } else { &mut *context.out };
        upload(client, &what, request, terminal, out).await?;
    }
    if args.quiet {
        let name = if args.all_tags { without_tag(&name) } else { name.to_string() };
        context.line(&name)?;
    }
    Ok(())
}

fn without_tag(name: &ImageName) -> String {
    format!("{}/{}", name.host, name.repository)
}

/// Returns the node's images of a repository.
async fn all_tags(client: &Client, what: &str, repository: &ImageName) -> Result<Vec<ImageName>> {
    let images = weft_operations::images::all(client, what).await?;
    let tags = images.iter().flat_map(|image| &image.tags);
    let mut names: Vec<ImageName> = tags
        .filter_map(|tag| ImageName::parse(tag).ok())
        .filter(|name| name.host == repository.host && name.repository == repository.repository)
        .collect();
    names.sort();
    if names.is_empty() {
        let repository = repository.familiar_repository();
        return Err(CliError::refused(what, format!("no local image has a tag of {repository}")));
    }
    Ok(names)
}

/// Pushes an image and prints the progress like Docker.
async fn upload(
    client: &Client,
    what: &str,
    request: v1::PushImageRequest,
    terminal: bool,
    out: &mut (dyn Write + Send),
) -> Result {
    let image = request.name.clone();
    let refused = |status: Status| refused_by_registry(client, what, &image, &status);
    let tag = ImageName::parse(&image).map(|name| name.reference()).unwrap_or_default();
    let mut events = client.images().push(request).await.map_err(refused)?.into_inner();
    let mut printer = Printer::new(terminal);
    while let Some(event) = events.message().await.map_err(refused)? {
        match event.event {
            Some(push_image_response::Event::Layer(layer)) => printer.update(layer, out)?,
            Some(push_image_response::Event::Pushed(pushed)) => {
                printer.finish(out)?;
                let digest = one_line(&pushed.digest);
                writeln!(out, "{tag}: digest: {digest} size: {}", pushed.size)?;
                out.flush()?;
                return Ok(());
            }
            None => {}
        }
    }
    Err(CliError::refused(what, "the daemon ended the push"))
}
