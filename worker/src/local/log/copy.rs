//! A second copy of the log, used when the first is damaged by something other than a crash. It is
//! written after the first and not synced, so after a power failure it may lack the last changes.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    path::{Path, PathBuf},
};
use weft_proto::file;

#[derive(Debug)]
pub(super) struct Copy {
    path: PathBuf,
    /// `None` after an error; the next start creates it anew.
    file: Option<File>,
}

impl Copy {
    /// Returns the bytes of the copy; empty if there is none.
    pub(super) fn read(log: &Path) -> Vec<u8> {
        fs::read(path_of(log)).unwrap_or_default()
    }

    /// Makes the copy identical to the log with these bytes.
    pub(super) fn of(log: &Path, bytes: &[u8]) -> Self {
        let path = path_of(log);
        let open = || {
            if fs::read(&path).ok().as_deref() != Some(bytes) {
                file::replace(&path, bytes)?;
            }
            OpenOptions::new().append(true).open(&path)
        };
        let file = open().inspect_err(|error| discard(&path, error)).ok();
        Self { path, file }
    }

    pub(super) fn append(&mut self, record: &[u8]) {
        let Some(file) = &mut self.file else { return };
        if let Err(error) = file.write_all(record) {
            discard(&self.path, &error);
            self.file = None;
        }
    }
}

fn path_of(log: &Path) -> PathBuf {
    log.with_extension("copy")
}

/// Deletes the copy: one that lacks changes must not replace the log.
fn discard(path: &Path, error: &io::Error) {
    tracing::warn!(path = %path.display(), %error, "failed to write the copy of the log");
    let _ = fs::remove_file(path);
}
