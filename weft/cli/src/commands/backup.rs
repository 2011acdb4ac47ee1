//! `weft cluster backup` and `weft cluster restore`.

use std::{
    io::{self, Read as _, Write as _},
    path::Path,
};

use weft_client::{Client, once};
use weft_identity::seal;
use weft_proto::{convert::cluster::BACKUP_PART_BYTES, v1};

use super::{Context, archive_file::OutputFile, autolock, backup_keys};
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
    // First, so that no backup exists without its key.
    if !key.is_empty() {
        backup_keys::keep(&key)?;
    }
    if args.file == Path::new("-") {
        context.out.write_all(&file).and_then(|()| context.out.flush())?;
        return super::volume_backup::confirm(client, "", context).await;
    }
    let written = match args.is_stream() {
        true => std::fs::write(&args.file, &file),
        false => store(&args.file, &file),
    };
    written.map_err(|source| CliError::io(args.file.display(), source))?;
    super::volume_backup::confirm(client, "", context).await?;
    let about = match seal::is_sealed(&file) {
        true if !key.is_empty() => {
            "It is encrypted: a restore on another machine needs its key (weft cluster backup-key)."
        }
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
        first.unlock_key = match backup_keys::find(&args.file, &file) {
            Some(key) => key,
            None if args.file == Path::new("-") => {
                return Err(CliError::refused(what, "the backup is encrypted")
                    .or_hint("give a file name: the key is read from standard input"));
            }
            None => autolock::read_key(context)?,
        };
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

fn store(path: &Path, backup: &[u8]) -> io::Result<()> {
    let mut output = OutputFile::create(path)?;
    output.file.write_all(backup)?;
    output.finish()
}
