//! `weft cluster backup` and `weft cluster restore`.

use std::{
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
};

use weft_client::{Client, once, text_file};
use weft_identity::seal;
use weft_proto::{convert::cluster::BACKUP_PART_BYTES, v1};

use super::{
    Context,
    archive_file::{OutputFile, rename_synced},
    autolock,
};
use crate::{
    args::cluster::{BackupArgs, RestoreArgs},
    error::{CliError, Result},
};

pub(super) async fn backup(
    client: &Client,
    args: &BackupArgs,
    context: &mut Context<'_>,
) -> Result {
    let failed = |status| client.refused("cluster backup", &status);
    let answer =
        client.cluster().backup(v1::BackupRequest { accept_key: true, confirms: true }).await;
    let mut parts = answer.map_err(failed)?.into_inner();
    let (mut file, mut key) = (Vec::new(), String::new());
    while let Some(part) = parts.message().await.map_err(failed)? {
        file.extend(part.data);
        key = part.key;
    }
    if !args.is_stream() {
        store(&args.file, &file, &key, context)?;
    } else {
        if !key.is_empty() {
            writeln!(context.err, "A restore needs this key: {key}")?;
        }
        if args.file == Path::new("-") {
            context.out.write_all(&file).and_then(|()| context.out.flush())?;
            return super::volume_backup::confirm(client, "", context).await;
        }
        std::fs::write(&args.file, &file).map_err(unwritten(&args.file))?;
    }
    super::volume_backup::confirm(client, "", context).await?;
    let about = match seal::is_sealed(&file) {
        true if !key.is_empty() => "It is encrypted: store it and its key in different places.",
        true => {
            "It is encrypted with the current unlock key: store that key as well (weft cluster unlock-key)."
        }
        false => {
            "It contains the cluster's private keys: anyone who can read it can control the cluster."
        }
    };
    context.line(&format!("Wrote {}. {about}", args.file.display()))
}

pub(super) async fn restore(
    client: &Client,
    args: RestoreArgs,
    context: &mut Context<'_>,
) -> Result {
    let what = format!("cluster restore {}", args.file.display());
    let failed = |source| CliError::io(&what, source);
    let mut file = Vec::new();
    match args.file == Path::new("-") {
        true => io::stdin().read_to_end(&mut file).map_err(failed)?,
        false => std::fs::File::open(&args.file)
            .and_then(|mut from| from.read_to_end(&mut file))
            .map_err(failed)?,
    };
    let mut parts: Vec<_> = file
        .chunks(BACKUP_PART_BYTES)
        .map(|part| v1::RestoreRequest { data: part.to_vec(), ..v1::RestoreRequest::default() })
        .collect();
    let Some(first) = parts.first_mut() else {
        return Err(CliError::refused(what, "the file is empty"));
    };
    if seal::is_sealed(&file) {
        if args.file == Path::new("-") {
            return Err(CliError::refused(what, "the backup is encrypted")
                .or_hint("give a file name: the unlock key is read from standard input"));
        }
        // The file may be left from an older backup.
        let opens = |text: &String| {
            seal::key_of_text(text).is_some_and(|key| seal::open(&key, seal::BACKUP, &file).is_ok())
        };
        let stored = key_files(&args.file).iter().flat_map(|it| text_file::read(it)).find(opens);
        first.unlock_key = stored.map_or_else(|| autolock::read_key(context), Ok)?;
    }
    first.advertise_addr = args.addresses.advertise_addr;
    first.data_path_addr = args.addresses.data_path_addr;
    first.public_addr = args.addresses.public_addr;
    first.listen_addr = args.addresses.listen_addr;
    let answer = once!(client, &what, cluster.restore(tokio_stream::iter(parts)))?;
    super::notices::print_notices(&answer.warnings, context)?;
    context.line(&format!(
        "Cluster restored: current node ({}) is now its only manager. To add managers, run 'weft cluster join-token manager' \
         and follow the instructions, or 'weft node promote NODE'.",
        answer.node_id
    ))
}

/// Returns the path of the key of a backup that has its own, and the path of that key while the
/// backup is being replaced.
fn key_files(backup: &Path) -> [PathBuf; 2] {
    [".key", ".key.next"].map(|ending| {
        let mut path = backup.as_os_str().to_owned();
        path.push(ending);
        path.into()
    })
}

/// Replaces a backup and its key. Whichever step fails, the key of the present backup is on the disk.
fn store(path: &Path, backup: &[u8], key: &str, context: &mut Context<'_>) -> Result {
    let mut output = OutputFile::create(path).map_err(unwritten(path))?;
    output.file.write_all(backup).map_err(unwritten(path))?;
    if key.is_empty() {
        return output.finish().map_err(unwritten(path));
    }
    let [present, next] = key_files(path);
    weft_proto::file::replace(&next, format!("{key}\n").as_bytes()).map_err(unwritten(&next))?;
    output.finish().map_err(unwritten(path))?;
    rename_synced(&next, &present).map_err(unwritten(&present))?;
    context.line(&format!("Wrote {}. A restore needs this key.", present.display()))
}

fn unwritten(path: &Path) -> impl FnOnce(io::Error) -> CliError {
    move |source| CliError::io(path.display(), source)
}
