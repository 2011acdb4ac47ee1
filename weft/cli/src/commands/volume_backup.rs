//! `weft volume backup` and `weft volume restore`.

mod copies;
mod file;

use std::{
    fs::File,
    io::{self, IsTerminal as _, Read},
    path::Path,
    pin::pin,
    time::Duration,
};

use tokio::sync::watch;
use tokio_stream::StreamExt as _;
use tonic::Code;
use weft_client::{Client, request_id, retry};
use weft_docker_types::text::{
    escape::{one_line, what},
    size::human,
};
use weft_proto::v1::{self, backup_volume_response::Part};

use self::copies::{Copies, Place};
use super::{
    Context,
    archive_file::{OutputFile, upload},
    image::progress::Printer,
    input::{SignalEvent, Signals},
    notices::{print_notices, warn},
};
use crate::{
    args::volume::{VolumeBackupArgs, VolumeRestoreArgs},
    error::{CliError, Result},
};

pub(super) async fn backup(
    client: &Client,
    args: &VolumeBackupArgs,
    context: &mut Context<'_>,
) -> Result {
    let (name, what) = (&args.volume, what("volume backup", &args.volume));
    let path = args.file();
    if path.is_none() && context.terminal.out {
        let hint = format!("write to a file: weft volume backup {name} -o {name}.tar.zst");
        return Err(CliError::refused(what, "the output is a terminal").or_hint(hint));
    }
    let client = copies::source(client, &what, name, context).await?;
    let mode = match (args.stop, args.live) {
        (true, _) => v1::BackupMode::Stop,
        (_, true) => v1::BackupMode::Live,
        _ => v1::BackupMode::Unspecified,
    };
    let is_tar = path.and_then(Path::extension).is_some_and(|it| it.eq_ignore_ascii_case("tar"));
    let uncompressed = args.no_compress || is_tar;
    let request = v1::BackupVolumeRequest {
        name: name.clone(),
        mode: mode.into(),
        uncompressed,
        force: args.force,
        confirms: true,
    };
    print_notices(path.and_then(|it| file::misleading_name(it, uncompressed)).as_slice(), context)?;
    // First, so that nothing is paused for a file that cannot be written.
    let create =
        |path| OutputFile::create(path).map_err(|error| CliError::io(path.display(), error));
    let mut file = path.map(create).transpose()?;
    // A write to a pipe may block, and then only the default action of a signal ends the command.
    let is_regular = file.as_ref().is_some_and(OutputFile::is_regular);
    let mut signals =
        if is_regular { Signals::terminating(false)? } else { Signals::all(false, false)? };
    context.terminal.err &= !args.quiet;
    let summary = tokio::select! {
        summary = download(&client, &what, request, file.as_mut(), context) => summary?,
        SignalEvent::Signal(number) = signals.next() => return Err(CliError::Exit(128 + number as u8)),
    };
    print_notices(&summary.notices, context)?;
    if let Some((file, path)) = file.zip(path) {
        let loses_files = summary.files == 0 && !args.allow_empty && !file::holds_nothing(path);
        if loses_files && file::is_backup_of(path, name) {
            let kept = file::keep(path).map_err(|error| CliError::io(path.display(), error))?;
            warn(
                &format!("the volume is empty; its former backup is kept in {}", kept.display()),
                context,
            )?;
        } else if loses_files {
            let why =
                format!("the volume is empty, and would replace the data in {}", path.display());
            let hint = "look for the data with weft volume ls; write to another file, or add --allow-empty";
            return Err(CliError::refused(what, why).or_hint(hint));
        }
        file.finish().map_err(|error| CliError::io(path.display(), error))?;
    }
    confirm(&client, name, context).await?;
    if !args.quiet {
        writeln!(context.err, "{}", describe(&summary, mode))?;
    }
    Ok(())
}

/// Tells the node that the backup of a volume, or without a name that of the cluster, is stored.
pub(super) async fn confirm(client: &Client, name: &str, context: &mut Context<'_>) -> Result {
    let request = v1::ConfirmBackupRequest { name: name.to_owned() };
    match client.volume_backups().confirm(request).await {
        Err(status) => {
            let why = one_line(status.message());
            warn(&format!("the backup is complete, but may be reported as late: {why}"), context)
        }
        Ok(_) => Ok(()),
    }
}

async fn download(
    client: &Client,
    what: &str,
    request: v1::BackupVolumeRequest,
    mut file: Option<&mut OutputFile>,
    context: &mut Context<'_>,
) -> Result<v1::BackupSummary> {
    let mut bar = Bar::new(&request.name, context);
    let failed = |status| client.refused(what, &status);
    let unwritten = |error| CliError::refused(what, format!("cannot write the archive: {error}"));
    let mut parts = client.volume_backups().backup(request).await.map_err(failed)?.into_inner();
    while let Some(message) = parts.message().await.map_err(failed)? {
        match (message.part, &mut file) {
            (Some(Part::Data(data)), Some(to)) => {
                io::Write::write_all(&mut to.file, &data).map_err(unwritten)?
            }
            (Some(Part::Data(data)), None) => context.out.write_all(&data).map_err(unwritten)?,
            (Some(Part::Progress(it)), _) => bar.show(&it.step, it.current, it.total, context)?,
            (Some(Part::Summary(summary)), _) => {
                context.out.flush().map_err(unwritten)?;
                return bar.show("Done", 0, 0, context).map(|()| summary);
            }
            (None, _) => {}
        }
    }
    Err(CliError::refused(what, "the archive is incomplete"))
}

fn describe(summary: &v1::BackupSummary, mode: v1::BackupMode) -> String {
    let size = amount(summary.bytes, summary.files);
    let verb = match summary.interrupted.len() {
        0 => return format!("{size}."),
        1 => "was",
        _ => "were",
    };
    let names = one_line(&summary.interrupted.join(", "));
    // Without a time, because the node does not see when the next task is ready.
    if mode == v1::BackupMode::Stop {
        return format!("{names} {verb} stopped for the last changes. {size}.");
    }
    let time = summary.interruption.and_then(|it| Duration::try_from(it).ok()).unwrap_or_default();
    format!("{names} {verb} paused for {:.2}s. {size}.", time.as_secs_f64())
}

fn amount(bytes: u64, files: u64) -> String {
    format!("{}, {files} {}", human(bytes), if files == 1 { "file" } else { "files" })
}

pub(super) async fn restore(
    client: &Client,
    args: &VolumeRestoreArgs,
    context: &mut Context<'_>,
) -> Result {
    let (name, what) = (&args.volume, what("volume restore", &args.volume));
    let (input, total) = open(&what, args.file.as_deref())?;
    let copies = Copies::of(client, &what, name).await?;
    let Place { client: target, id: node, hostname } = copies.target().await?;
    let (is_lost, is_manager, found) = (copies.is_lost(), copies.own.is_manager, copies.found);
    let is_only_copy = found.binding.is_none() && found.nodes.iter().all(|it| *it == hostname);
    let is_awaited = found.binding.is_none() && found.awaited_on.contains(&node);
    let has_one_owner = found.ambiguity.is_empty() && found.awaited_on.is_empty();
    let mut elsewhere = found.binding.filter(|binding| binding.node_id != node);
    if let Some(binding) = elsewhere.take_if(|_| !is_manager) {
        let home = binding.node_hostname;
        let text = format!(
            "volume {name} is on {home}, so no task will see these files; to change that, on a \
             manager: weft volume bind {name} {hostname}"
        );
        warn(&text, context)?;
    }
    let bind = |check_only| v1::BindVolumeRequest {
        name: name.clone(),
        node: node.clone(),
        service: String::new(),
        force: false,
        check_only,
        request_id: request_id(),
    };
    if let Some(binding) = &elsewhere {
        retry!(client, bindings.bind(bind(true))).await.map_err(|status| match status.code() {
            // Its own hint is for `volume bind`.
            Code::FailedPrecondition if !has_one_owner => {
                CliError::refused(&what, status.message())
                    .or_hint("stop that service first: weft service scale SERVICE=0")
            }
            Code::FailedPrecondition if !is_lost && !binding.services.is_empty() => {
                let hint =
                    format!("stop it first: weft service scale {}=0", binding.services.join("=0 "));
                CliError::refused(&what, status.message()).or_hint(hint)
            }
            _ => client.refused(&what, &status).into(),
        })?;
    }
    // The node reports a new volume only after seconds, in which a task could start elsewhere on an
    // empty one. The check fails where there are no bindings, as outside of a cluster.
    let binds = elsewhere.is_some()
        || ((is_only_copy || is_awaited)
            && retry!(client, bindings.bind(bind(true))).await.is_ok());
    let restored = send(&target, &what, name, (input, total), context).await?;
    if let Some(kept) = Some(&restored.kept).filter(|it| !it.is_empty()) {
        let why = if restored.files == 0 { "empty" } else { "of another volume" };
        let text = format!(
            "the archive is {why}, so the former files of {name} are kept in volume {kept}; to go \
             back, on {hostname}: weft volume backup {kept} | weft volume restore {name}"
        );
        warn(&text, context)?;
    }
    if binds {
        let bound = retry!(client, bindings.bind(bind(false))).await.map_err(|status| {
            let why = format!("it is on {hostname}, but not bound there: {}", status.message());
            CliError::refused(&what, why).or_hint(format!("weft volume bind {name} {hostname}"))
        })?;
        print_notices(&bound.notices, context)?;
    } else if !found.doubt.is_empty() {
        warn(
            &format!("{}; to use these files: weft volume bind {name} {hostname}", found.doubt),
            context,
        )?;
    }
    let size = amount(restored.bytes, restored.files);
    context.line(&one_line(&format!("Restored {name} on {hostname}: {size}.")))
}

/// An archive and its length; 0 if that is unknown.
type Input = (Box<dyn Read + Send>, u64);

fn open(what: &str, path: Option<&Path>) -> Result<Input> {
    let Some(path) = path.filter(|path| *path != Path::new("-")) else {
        if io::stdin().is_terminal() {
            let hint = "weft volume restore VOLUME FILE";
            return Err(CliError::refused(what, "the input is a terminal").or_hint(hint));
        }
        return Ok((Box::new(io::stdin()), 0));
    };
    let file = File::open(path).map_err(|error| CliError::io(path.display(), error))?;
    let length = file.metadata().map_or(0, |meta| meta.len());
    Ok((Box::new(file), length))
}

pub(super) async fn send(
    client: &Client,
    what: &str,
    name: &str,
    (input, total): Input,
    context: &mut Context<'_>,
) -> Result<v1::RestoreVolumeResponse> {
    let ((parts, mut failure), (count, mut sent)) = (upload(input), watch::channel(0));
    let first = v1::RestoreVolumeRequest { name: name.to_owned(), data: Vec::new() };
    let parts = parts.map(move |data| {
        count.send_modify(|sent| *sent += data.len() as u64);
        v1::RestoreVolumeRequest { name: String::new(), data }
    });
    let (mut stub, mut bar) = (client.volume_backups(), Bar::new(name, context));
    let mut call = pin!(stub.restore(tokio_stream::once(first).chain(parts)));
    loop {
        tokio::select! {
            answer = &mut call => {
                let answer = answer.map_err(|status| client.refused(what, &status))?;
                return bar.show("Done", 0, 0, context).map(|()| answer.into_inner());
            }
            Ok(error) = &mut failure, if !failure.is_terminated() => {
                return Err(CliError::refused(what, format!("cannot read the archive: {error}")));
            }
            Ok(()) = sent.changed() => {
                let current = *sent.borrow();
                bar.show("Unpacking", current, total, context)?;
            }
        }
    }
}

/// A line of progress, only on a terminal.
struct Bar {
    volume: String,
    printer: Option<Printer>,
}

impl Bar {
    fn new(volume: &str, context: &Context<'_>) -> Self {
        Self {
            volume: volume.to_owned(),
            printer: context.terminal.err.then(|| Printer::new(true)),
        }
    }

    fn show(&mut self, step: &str, current: u64, total: u64, context: &mut Context<'_>) -> Result {
        let Some(printer) = &mut self.printer else { return Ok(()) };
        let (layer, state) = (self.volume.clone(), step.to_owned());
        printer.update(v1::LayerProgress { layer, state, current, total }, context.err)
    }
}
