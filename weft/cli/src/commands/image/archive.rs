//! `weft load` and `weft save`.

use std::{
    fs::File,
    io::{self, IsTerminal as _, Read, Write},
    path::PathBuf,
};

use tokio_stream::StreamExt as _;
use tonic::{Response, Status, Streaming};
use weft_client::Client;
use weft_docker_types::{json::image::familiar, text::escape::one_line};
use weft_proto::v1;

use crate::{
    args::image::{LoadArgs, SaveArgs},
    commands::{
        Context,
        archive_file::{OutputFile, upload},
    },
    error::{CliError, Result},
};

pub(super) async fn load(client: &Client, args: &LoadArgs, context: &mut Context<'_>) -> Result {
    let what = match &args.input {
        Some(path) => format!("load {}", path.display()),
        None => "load".to_owned(),
    };
    let input: Box<dyn Read + Send> = match &args.input {
        Some(path) => match File::open(path) {
            Ok(file) => Box::new(file),
            Err(source) => return Err(CliError::io(what, source)),
        },
        None if io::stdin().is_terminal() => {
            let why = "requested load from stdin, but stdin is empty";
            return Err(CliError::refused(what, why).or_hint("weft load -i FILE"));
        }
        None => Box::new(io::stdin()),
    };
    let (parts, failure) = upload(input);
    let mut stub = client.images();
    let loaded = tokio::select! {
        answer = stub.load(parts.map(|data| v1::LoadImagesRequest { data })) => {
            answer.map_err(|status| client.refused(&what, &status))?.into_inner()
        }
        Ok(source) = failure => return Err(CliError::io(what, source)),
    };
    for image in &loaded.images {
        for name in &image.names {
            context.line(&format!("Loaded image: {}", one_line(&familiar(name))))?;
        }
        if image.names.is_empty() {
            context.line(&format!("Loaded image ID: {}", one_line(&image.id)))?;
        }
    }
    Ok(())
}

pub(super) async fn save(client: &Client, args: SaveArgs, context: &mut Context<'_>) -> Result {
    let request = v1::SaveImagesRequest { images: args.images };
    let mut stub = client.images();
    receive(client, ("save", "IMAGE"), stub.save(request), args.output, context).await
}

/// Writes the archive that `call` returns to a file, or else to standard output.
pub(super) async fn receive(
    client: &Client,
    (command, operand): (&str, &str),
    call: impl Future<Output = Result<Response<Streaming<v1::SaveImagesResponse>>, Status>>,
    output: Option<PathBuf>,
    context: &mut Context<'_>,
) -> Result {
    if output.is_none() && context.terminal.out {
        let why = "cowardly refusing to save to a terminal";
        let hint =
            format!("write to a file: weft {command} -o FILE {operand}, or redirect the output");
        return Err(CliError::refused(command, why).or_hint(hint));
    }
    let refused = |status: Status| client.refused(command, &status);
    let mut parts = call.await.map_err(refused)?.into_inner();
    // If an image is missing, no file is created.
    let first = parts.message().await.map_err(refused)?;
    let archive = Archive { client, command, first, parts };
    let Some(path) = &output else {
        return archive.write("output", context.out).await;
    };
    let what = format!("{command} {}", path.display());
    let failed = |source| CliError::io(&what, source);
    let mut output = OutputFile::create(path).map_err(failed)?;
    archive.write(&what, &mut output.file).await?;
    output.finish().map_err(failed)
}

struct Archive<'a> {
    client: &'a Client,
    command: &'a str,
    first: Option<v1::SaveImagesResponse>,
    parts: Streaming<v1::SaveImagesResponse>,
}

impl Archive<'_> {
    async fn write(mut self, what: &str, out: &mut (dyn Write + Send)) -> Result {
        let failed = |source| CliError::io(what, source);
        let mut next = self.first.take();
        while let Some(part) = next {
            out.write_all(&part.data).map_err(failed)?;
            let received = self.parts.message().await;
            next = received.map_err(|status| self.client.refused(self.command, &status))?;
        }
        out.flush().map_err(failed)
    }
}
