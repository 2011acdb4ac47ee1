//! The keys of a cluster's backups. This machine remembers them apart from the files, so that a copy
//! of a backup shows nothing.

use std::{
    fs::{self, DirBuilder},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use weft_client::{Client, call, request_id, text_file};
use weft_identity::seal;
use weft_proto::v1;

use super::{Context, contexts};
use crate::{
    args::cluster::BackupKeyArgs,
    error::{CliError, Result},
};

pub(super) async fn show(
    client: &Client,
    args: &BackupKeyArgs,
    context: &mut Context<'_>,
) -> Result {
    let request =
        v1::UnlockKeyRequest { rotate: false, of_backups: true, request_id: request_id() };
    let key = call!(client, "cluster backup-key", cluster.unlock_key(request))?.key;
    match args.quiet {
        true => context.line(&key),
        false => context.line(&format!(
            "`weft cluster restore` asks for this key:\n\n    {key}\n\n\
             Store it in a password manager, and not with the backups."
        )),
    }
}

pub(super) fn keep(key: &str) -> Result {
    let Some(directory) = directory() else { return Ok(()) };
    let digest = seal::keyed_digest(key.as_bytes(), b"file name");
    let path = directory.join(String::from_iter(digest[..8].iter().map(|it| format!("{it:02x}"))));
    if path.exists() {
        return Ok(());
    }
    let created = DirBuilder::new().recursive(true).mode(0o700).create(&directory);
    created
        .and_then(|()| weft_proto::file::replace(&path, format!("{key}\n").as_bytes()))
        .map_err(|source| CliError::io(path.display(), source))
}

/// Returns the key of the backup at `path`, if this machine remembers it or it lies beside the file.
pub(super) fn find(path: &Path, backup: &[u8]) -> Option<String> {
    let beside = ["key", "key.next"].map(|ending| path.with_added_extension(ending));
    let kept = directory().into_iter().flat_map(fs::read_dir).flatten().flatten();
    let opens = |text: &String| {
        seal::key_of_text(text).is_some_and(|key| seal::open(&key, seal::BACKUP, backup).is_ok())
    };
    let files = beside.into_iter().chain(kept.map(|entry| entry.path()));
    files.flat_map(|file| text_file::read(&file)).find(opens)
}

fn directory() -> Option<PathBuf> {
    Some(contexts::file()?.with_file_name("backup-keys"))
}
