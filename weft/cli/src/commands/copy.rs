//! `weft cp`

use std::{
    fs,
    io::{self, BufWriter, Write},
    os::unix::fs::MetadataExt as _,
    path::Path,
};

use futures::{StreamExt as _, stream};
use nix::libc::{S_IFDIR, S_IFLNK, S_IFMT, S_IFREG};
use tokio::{sync::mpsc, task::spawn_blocking};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};
use weft_client::Client;
use weft_docker_types::text::escape::one_line;
use weft_image::copy::{Owners, entry_name, pack, unpack};
use weft_proto::v1;

use super::{Context, containers::on_node};
use crate::{
    args::runtime::CpArgs,
    error::{CliError, Result},
};

/// Stands for a tar archive on standard input or output.
pub(super) const STREAM: &str = "-";
const PART: usize = 64 << 10;
const QUEUE: usize = 16;

pub async fn cp(client: &Client, args: &CpArgs, context: &mut Context<'_>) -> Result {
    let owners = if args.archive { Owners::Keep } else { Owners::Drop };
    let copier = |node, container| Copier { node, container, owners, follow: args.follow_link };
    match (split(&args.source), split(&args.destination)) {
        ((_, ""), _) | (_, (_, "")) => return Err(CliError::usage("cp", "a path is empty")),
        ((Some(name), from), (None, to)) => {
            on_node(client, "cp", name, async |node, id| {
                copier(node, id).download(from, to, context.out).await
            })
            .await?
        }
        ((None, from), (Some(name), to)) => {
            on_node(client, "cp", name, async |node, id| copier(node, id).upload(from, to).await)
                .await?
        }
        _ => return Err(CliError::usage("cp", "exactly one side must be CONTAINER:PATH")),
    }
    if context.terminal.err && !args.quiet && args.destination != STREAM {
        writeln!(context.err, "Successfully copied to {}", one_line(&args.destination))?;
    }
    Ok(())
}

/// Splits `CONTAINER:PATH`. A local name with a colon is written as `./a:b`.
pub(super) fn split(text: &str) -> (Option<&str>, &str) {
    match text.split_once(':') {
        Some((name, path)) if !name.contains('/') && !name.starts_with('.') => (Some(name), path),
        _ => (None, text),
    }
}

/// Returns the directory and the name of the copy, by the rules of cp(1). `to_dir` is `None` if the
/// destination does not exist.
fn place<'a>(
    from: &'a str,
    from_dir: bool,
    to: &'a str,
    to_dir: Option<bool>,
) -> Result<(&'a str, &'a str), Status> {
    let refused = |why| Err(Status::invalid_argument(format!("{to:?}: {why}")));
    match to_dir {
        Some(true) => Ok((to, entry_name(from))),
        Some(false) if from_dir => refused("cannot copy a directory to a file"),
        None if !from_dir && to.ends_with('/') => refused("no such directory"),
        _ => {
            let to = to.trim_end_matches('/');
            Ok(to.rfind('/').map_or((".", to), |slash| to.split_at(slash + 1)))
        }
    }
}

fn failed(path: &str) -> impl Fn(io::Error) -> Status + '_ {
    move |error| {
        Status::failed_precondition(format!("{path:?}: {}", weft_model::error::chain(&error)))
    }
}

fn is_directory(path: &str, mode: u32) -> Result<bool, Status> {
    match mode as nix::libc::mode_t & S_IFMT {
        S_IFDIR => Ok(true),
        S_IFREG | S_IFLNK => Ok(false),
        _ => Err(Status::invalid_argument(format!("{path:?} is neither a file nor a directory"))),
    }
}

struct Copier {
    node: Client,
    container: String,
    owners: Owners,
    follow: bool,
}

impl Copier {
    fn at(&self, path: &str) -> v1::ContainerPath {
        v1::ContainerPath { container: self.container.clone(), path: path.to_owned() }
    }

    /// Returns whether a path in the container is a directory. With `follow`, replaces a link by its target.
    async fn probe(&self, path: &mut String, follow: bool) -> Result<bool, Status> {
        let mut stat = self.node.runtime().stat_path(self.at(path)).await?.into_inner();
        if follow && !stat.link_target.is_empty() {
            *path = stat.link_target;
            stat = self.node.runtime().stat_path(self.at(path)).await?.into_inner();
        }
        is_directory(path, stat.mode)
    }

    async fn download(
        &self,
        from: &str,
        to: &str,
        out: &mut (dyn Write + Send),
    ) -> Result<(), Status> {
        let mut source = from.to_owned();
        let from_dir = self.probe(&mut source, self.follow).await?;
        if to == STREAM {
            return self.receive(&source, out).await?.map_err(failed(to));
        }
        let to_dir = fs::metadata(to).ok().map(|meta| is_directory(to, meta.mode())).transpose()?;
        let (directory, name) = place(from, from_dir, to, to_dir)?;
        let target = Path::new(directory).join(name);
        if from_dir {
            // A link, which an earlier copy may have left, must not redirect this one.
            if !fs::symlink_metadata(&target).is_ok_and(|meta| meta.is_dir()) {
                return self.create(&source, Path::new(directory), &target).await;
            }
            return self.extract(&format!("{source}/."), &target).await;
        }
        let target = if to_dir == Some(false) {
            fs::canonicalize(target).map_err(failed(to))?
        } else {
            target
        };
        self.create(&source, target.parent().unwrap_or(Path::new(".")), &target).await
    }

    /// Copies to a temporary place in `directory` first, so that a failure leaves nothing.
    async fn create(&self, source: &str, directory: &Path, target: &Path) -> Result<(), Status> {
        let shown = target.display().to_string();
        fs::metadata(directory).map_err(failed(&shown))?;
        let temporary = tempfile::tempdir_in(directory).map_err(failed(&shown))?;
        self.extract(source, temporary.path()).await?;
        let copy = temporary.path().join(entry_name(source));
        fs::rename(copy.components(), target).map_err(failed(&shown))
    }

    async fn extract(&self, source: &str, directory: &Path) -> Result<(), Status> {
        let (reader, writer) = io::pipe()?;
        let (into, owners) = (directory.to_owned(), self.owners);
        let unpacking = spawn_blocking(move || unpack(reader, &into, owners));
        let received = self.receive(source, writer).await;
        let unpacked = unpacking.await.map_err(io::Error::other)?;
        unpacked.and(received?).map_err(failed(source))
    }

    /// Writes the archive of a path. The inner result is that of the writes.
    async fn receive(&self, source: &str, mut to: impl Write) -> Result<io::Result<()>, Status> {
        let mut parts = self.node.runtime().copy_from(self.at(source)).await?.into_inner();
        while let Some(part) = parts.message().await? {
            if let Err(error) = to.write_all(&part.data) {
                return Ok(Err(error));
            }
        }
        Ok(to.flush())
    }

    async fn upload(&self, from: &str, to: &str) -> Result<(), Status> {
        if from == STREAM {
            return self
                .send(to, |mut parts| {
                    io::copy(&mut io::stdin().lock(), &mut parts).and_then(|_| parts.flush())
                })
                .await;
        }
        let source =
            if self.follow { fs::canonicalize(from).map_err(failed(from))? } else { from.into() };
        let from_dir =
            is_directory(from, fs::symlink_metadata(&source).map_err(failed(from))?.mode())?;
        let mut to = to.to_owned();
        let to_dir = match self.probe(&mut to, true).await {
            Err(status) if status.code() == Code::NotFound => None,
            other => Some(other?),
        };
        let (directory, name) = place(from, from_dir, &to, to_dir)?;
        let (name, owners) = (name.to_owned(), self.owners);
        self.send(directory, move |parts| pack(&source, &name, owners, parts)).await
    }

    async fn send(
        &self,
        directory: &str,
        write: impl FnOnce(BufWriter<Parts>) -> io::Result<()> + Send + 'static,
    ) -> Result<(), Status> {
        let (sender, parts) = mpsc::channel(QUEUE);
        let writing = spawn_blocking(move || write(BufWriter::with_capacity(PART, Parts(sender))));
        let first = v1::CopyToRequest { directory: Some(self.at(directory)), data: Vec::new() };
        self.node
            .runtime()
            .copy_to(stream::iter([first]).chain(ReceiverStream::new(parts)))
            .await?;
        writing
            .await
            .map_err(io::Error::other)?
            .map_err(|error| Status::failed_precondition(error.to_string()))
    }
}

struct Parts(mpsc::Sender<v1::CopyToRequest>);

impl Write for Parts {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0
            .blocking_send(v1::CopyToRequest { directory: None, data: data.to_vec() })
            .map_err(io::Error::other)?;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
