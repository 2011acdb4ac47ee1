//! Tar archives: reading, unpacking of layers for overlayfs, and rebuilding of the original archive
//! byte for byte.

#[cfg(target_os = "linux")]
pub(crate) mod attributes;
pub(crate) mod dir;
mod header;
#[cfg(target_os = "linux")]
mod overlay;
mod pax;
mod read;
#[cfg(target_os = "linux")]
pub(crate) mod recipe;
#[cfg(target_os = "linux")]
mod room;
mod sparse;
#[cfg(target_os = "linux")]
pub(crate) mod unpack;
#[cfg(target_os = "linux")]
pub(crate) mod xattr;

use std::io;

pub use header::write_header;
pub(crate) use header::{BLOCK, is_header};
#[cfg(target_os = "linux")]
pub(crate) use overlay::is_opaque;
pub(crate) use read::{Kind, Member, Reader};

/// Limits of an archive. An image that exceeds them is damaged or meant to fill disks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// Length of the uncompressed archive in bytes.
    pub size: u64,
    pub entries: u64,
    /// Bytes of the disk that unpacking leaves free.
    pub reserve: u64,
}

impl Limits {
    /// Limits of a layer. The largest public images (CUDA, machine learning) have layers of some 10
    /// GB and 100,000 entries.
    pub const LAYER: Limits = Limits { size: 256 << 30, entries: 2_000_000, reserve: 0 };
    /// Limits of an archive of images with all their layers.
    pub const ARCHIVE: Limits = Limits { size: 2 << 40, entries: 1_000_000, reserve: 0 };
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the archive: {0}")]
    Read(#[source] io::Error),
    #[error("the archive is truncated")]
    Truncated,
    #[error("invalid tar header: {0}")]
    Header(&'static str),
    #[error("invalid tar header: {0}")]
    Pax(weft_pax::Error),
    #[error("the archive has more than {0} entries")]
    TooManyEntries(u64),
    #[error("the archive is larger than the limit of {} GB unpacked", .0 >> 30)]
    TooLarge(u64),
    #[error(
        "no space left for {path:?}: it needs {} MB, and the disk has {} MB, of which {} MB must stay free",
        .size.div_ceil(1 << 20), .free >> 20, .reserve >> 20
    )]
    DiskFull { path: String, size: u64, free: u64, reserve: u64 },
    #[error("entry {path:?}: {reason}")]
    Entry { path: String, reason: &'static str },
    #[error("cannot unpack {path:?}: {source}")]
    Unpack { path: String, source: io::Error },
    #[error("cannot write the layer's recipe: {0}")]
    Recipe(#[source] io::Error),
}

impl From<weft_pax::Error> for Error {
    fn from(error: weft_pax::Error) -> Error {
        Error::Pax(error)
    }
}

impl Error {
    fn entry(path: &[u8], reason: &'static str) -> Error {
        Error::Entry { path: lossy(path), reason }
    }

    fn unpack(path: &[u8]) -> impl FnOnce(io::Error) -> Error {
        move |source| Error::Unpack { path: lossy(path), source }
    }
}

fn lossy(path: &[u8]) -> String {
    String::from_utf8_lossy(path).into_owned()
}

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
