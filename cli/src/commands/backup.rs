//! `weft cluster backup` and `weft cluster restore`.

use std::{
    io::Read as _,
    path::{Path, PathBuf},
};

use weft_client::{Client, once, text_file};
use weft_identity::seal;
use weft_proto::{convert::cluster::BACKUP_PART_BYTES, v1};

use super::{Context, autolock};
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
    let answer = client.cluster().backup(v1::BackupRequest { accept_key: true }).await;
    let mut parts = answer.map_err(failed)?.into_inner();
    let (mut file, mut key) = (Vec::new(), String::new());
    while let Some(part) = parts.message().await.map_err(failed)? {
        file.extend(part.data);
        key = part.key;
    }
    let to_output = args.file == Path::new("-");
    // Devices and pipes are written to, regular files are replaced.
    let special = to_output || std::fs::metadata(&args.file).is_ok_and(|found| !found.is_file());
    if !key.is_empty() {
        store_key(&key, (!special).then_some(&args.file), context)?;
    }
    if to_output {
        return Ok(context.out.write_all(&file)?);
    }
    let written = match special {
        true => std::fs::write(&args.file, &file),
        false => weft_proto::file::replace(&args.file, &file),
    };
    written.map_err(|source| CliError::io(args.file.display(), source))?;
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
        true => std::io::stdin().read_to_end(&mut file).map_err(failed)?,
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
        let stored = text_file::read(&key_file(&args.file)).ok().filter(opens);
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

/// Returns the path of the key of a backup that has its own.
fn key_file(backup: &Path) -> PathBuf {
    let mut path = backup.as_os_str().to_owned();
    path.push(".key");
    path.into()
}

/// Writes the key beside a backup in a regular file, and prints it otherwise.
fn store_key(key: &str, backup: Option<&Path>, context: &mut Context<'_>) -> Result {
    let Some(path) = backup.map(key_file) else {
        return Ok(writeln!(context.err, "A restore needs this key: {key}")?);
    };
    weft_proto::file::replace(&path, format!("{key}\n").as_bytes())
        .map_err(|source| CliError::io(path.display(), source))?;
    context.line(&format!("Wrote {}. A restore needs this key.", path.display()))
}
