//! `weft load` and `weft save`.

use std::{
    ffi::OsString,
    fs::{self, File, OpenOptions},
    io::{self, IsTerminal as _, Read, Write},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};
use weft_client::Client;
use weft_docker_types::{json::image::familiar, text::escape::one_line};
use weft_proto::v1;

use crate::{
    args::image::{LoadArgs, SaveArgs},
    commands::Context,
    error::{CliError, Result},
};

/// Bytes of an archive per message. gRPC implementations accept 4 MiB by default.
const PART_BYTES: u64 = 1024 * 1024;
/// Maximum number of queued messages.
const QUEUE: usize = 4;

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
    let (to_daemon, requests) = mpsc::channel(QUEUE);
    let (report, failure) = oneshot::channel();
    std::thread::spawn(move || {
        if let Err(error) = send_parts(input, &to_daemon) {
            // The command may have ended.
            let _ = report.send(error);
            // Without `to_daemon` the stream would end, and the daemon would load a part of the
            // archive. The thread ends with the process.
            loop {
                std::thread::park();
            }
        }
    });
    let mut stub = client.images();
    let loaded = tokio::select! {
        answer = stub.load(ReceiverStream::new(requests)) => {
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

/// Sends the archive until its end, or until the daemon has answered.
fn send_parts(
    mut input: impl Read,
    to_daemon: &mpsc::Sender<v1::LoadImagesRequest>,
) -> io::Result<()> {
    loop {
        let mut data = Vec::new();
        input.by_ref().take(PART_BYTES).read_to_end(&mut data)?;
        if data.is_empty() || to_daemon.blocking_send(v1::LoadImagesRequest { data }).is_err() {
            return Ok(());
        }
    }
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
    // Devices and pipes are written to, regular files are replaced.
    if fs::metadata(path).is_ok_and(|found| !found.is_file()) {
        let mut file = OpenOptions::new().write(true).open(path).map_err(failed)?;
        return archive.write(&what, &mut file).await;
    }
    let (mut file, unfinished) = Unfinished::create(path).map_err(failed)?;
    archive.write(&what, &mut file).await?;
    fs::rename(&unfinished.0, path).map_err(failed)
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

/// The temporary path of a file that is not complete. The file is removed if it still has it.
struct Unfinished(PathBuf);

impl Unfinished {
    fn create(target: &Path) -> io::Result<(File, Self)> {
        let mut name = OsString::from(".");
        name.push(target.file_name().unwrap_or_default());
        name.push(format!(".{}", std::process::id()));
        let path = target.with_file_name(name);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        Ok((file, Self(path)))
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        // A complete file has another name.
        let _ = fs::remove_file(&self.0);
    }
}
