//! Reasons why a copy fails.

use std::io;

use crate::path;

/// Each text is complete, because it may be all that reaches the other node.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the copy was cancelled")]
    Cancelled,
    #[error("not enough space: {} MB are needed, and {} MB are free", needed.div_ceil(MB), free / MB)]
    NoSpace { needed: u64, free: u64 },
    #[error("not enough inodes: {needed} are needed, and {free} are free")]
    NoInodes { needed: u64, free: u64 },
    #[error("another process is still writing to {path:?}")]
    Changing { path: String },
    #[error("the volume was removed or replaced during the copy")]
    Replaced,
    #[error("another file system is mounted at {path:?}")]
    Mounted { path: String },
    #[error("directories are nested more than {} deep", path::MAX_DEPTH)]
    TooDeep,
    #[error("cannot {action} {path:?}: {cause}")]
    File { action: &'static str, path: String, cause: io::Error },
    #[error("cannot keep the list of files: {0}")]
    Index(io::Error),
    #[error("the transfer was interrupted: {0}")]
    Stream(io::Error),
    /// The source's error, as the target sees it.
    #[error("{0}")]
    Peer(String),
    #[error("the data is damaged: {0}")]
    Invalid(String),
    #[error("the archive is incomplete")]
    Truncated,
    #[error("the file is not a backup of a volume")]
    NotAnArchive,
    #[error("the backup was unpacked and packed again, so its checksum cannot be verified")]
    Repacked,
    #[error("the archive was compressed with zstd --long, and needs too much memory")]
    LongWindow,
    #[error("the data has format {0}, which belongs to another release of Weft")]
    Version(u32),
}

impl From<weft_pax::Error> for Error {
    fn from(error: weft_pax::Error) -> Self {
        invalid(error)
    }
}

const MB: u64 = 1_000_000;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// Returns the conversion of a failed action on a file.
pub(crate) fn failed<E: Into<io::Error>>(
    action: &'static str,
    path: &[u8],
) -> impl FnOnce(E) -> Error {
    move |cause| Error::File { action, path: path::shown(path), cause: cause.into() }
}

pub(crate) fn invalid(what: impl ToString) -> Error {
    Error::Invalid(what.to_string())
}
