//! `weft image send`: finds an image on the caller's machine.

use std::{
    fs::File,
    io::{self, Write as _},
    os::fd::AsFd as _,
    path::Path,
};

use weft_client::{Client, DEFAULT_HOST};
use weft_docker_types::text::escape::what;
use weft_image::{archive::Packed, name::ImageName};
use weft_proto::v1;

use super::{destination::Destination, tool::scratch};
use crate::{
    args::image::{SendArgs, Source, Tool},
    commands::Context,
    error::{CliError, Result},
};

pub(super) async fn send(client: &Client, args: &SendArgs, context: &mut Context<'_>) -> Result {
    let input = args.input.as_ref().map(|path| path.display().to_string());
    let given = input.as_deref().or(args.image.as_deref()).unwrap_or_default();
    let what = &what("image send", given);
    let name = args.image.as_deref().map(|image| name(what, image)).transpose()?;
    let to = Destination::of(client, what, args.quiet).await?;
    let archive = match &args.input {
        Some(path) => open(path).map_err(|error| CliError::io(what, error))?,
        None => {
            let (source, archive) = export(what, given, args.from).await?;
            if !args.quiet {
                writeln!(context.err, "Using the image from {source}")?;
            }
            archive
        }
    };
    let images = Packed::all_in(archive, &to.platform(), scratch);
    let mut images = images.map_err(|error| CliError::refused(what, error))?;
    if let Some(name) = name {
        if images.len() > 1 {
            images.retain(|image| image.names.contains(&name));
        }
        images.iter_mut().for_each(|image| image.names = vec![name.clone()]);
    }
    if images.is_empty() {
        return Err(CliError::refused(what, "the archive has no such image"));
    }
    for image in &images {
        to.check(what, std::slice::from_ref(&image.platform), context)?;
    }
    for image in &images {
        let sent = to.send(what, image, context).await?;
        let name = image.names.first().map_or_else(|| image.id().to_string(), ImageName::familiar);
        context.line(&format!("{name}: {sent}"))?;
    }
    Ok(())
}

fn name(what: &str, image: &str) -> Result<ImageName> {
    let refused = |why: String| {
        CliError::refused(what, why).or_hint("give NAME[:TAG], or an archive with -i FILE")
    };
    let name = ImageName::parse(image).map_err(|error| refused(error.to_string()))?;
    if name.digest.is_some() || image.starts_with("sha256:") {
        return Err(refused("a digest cannot be the name of the copy".into()));
    }
    Ok(name)
}

fn open(path: &Path) -> io::Result<File> {
    if path == Path::new("-") {
        return Ok(io::stdin().as_fd().try_clone_to_owned()?.into());
    }
    File::open(path)
}

/// Returns the first program that has the image, and its archive.
async fn export(what: &str, image: &str, from: Option<Source>) -> Result<(&'static str, File)> {
    let wanted = |source| from.is_none_or(|from| from == source);
    let mut answers = Vec::new();
    for tool in Tool::ALL.into_iter().filter(|tool| wanted(Source::from(*tool))) {
        let found = async {
            let tool = tool.identify().await?;
            tool.find(image).await.map(|id| (tool, id))
        };
        match found.await {
            Ok((tool, id)) => {
                let archive =
                    tool.save(&id).await.map_err(|error| CliError::refused(what, error))?;
                return Ok((tool.name(), archive));
            }
            Err(error) => answers.push(error.to_string()),
        }
    }
    if wanted(Source::Weft) {
        match from_weft(image).await {
            Ok(archive) => return Ok(("weft", archive)),
            Err(status) => answers.push(format!("weft: {}", status.message())),
        }
    }
    let why = format!("not found on this machine ({})", answers.join("; "));
    Err(CliError::refused(what, why).or_hint("build it first, or send an archive with -i FILE"))
}

async fn from_weft(image: &str) -> Result<File, tonic::Status> {
    let socket = Path::new(DEFAULT_HOST.trim_start_matches("unix://"));
    if !socket.try_exists()? {
        return Err(tonic::Status::unavailable("no daemon"));
    }
    // Without a tag, the archive would have all tags of the name.
    let is_id = image.bytes().all(|byte| byte.is_ascii_hexdigit());
    let latest = weft_image::name::ImageName::parse_untagged(image).filter(|_| !is_id);
    let image = latest.map_or_else(|| image.to_owned(), |name| name.to_string());
    let request = v1::SaveImagesRequest { images: vec![image] };
    let mut parts = Client::local(socket).images().save(request).await?.into_inner();
    let mut archive = scratch()?;
    while let Some(part) = parts.message().await? {
        archive.write_all(&part.data)?;
    }
    Ok(archive)
}
