//! The use of the file systems to which tasks write. Any of them may never answer.

use std::{
    collections::BTreeSet,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use nix::sys::statvfs::{FsFlags, statvfs};
use weft_proto::disk::DiskUse;

use super::readings::Readings;

static PERCENTAGES: Readings<PathBuf, u64> = Readings::new();

/// Returns the highest use in percent with its path, as of the last call. The disk of `except` does not count.
pub fn fullest(paths: &BTreeSet<PathBuf>, except: &Path) -> Option<(u64, PathBuf)> {
    let except = except.metadata().ok()?.dev();
    let known = PERCENTAGES.advance(paths, move |path| measure(path, except));
    known.into_iter().map(|(path, percent)| (percent, path)).max()
}

fn measure(path: &Path, except: u64) -> Option<u64> {
    path.metadata().ok().filter(|file| file.dev() != except)?;
    let disk = statvfs(path).ok().filter(|disk| !disk.flags().contains(FsFlags::ST_RDONLY))?;
    Some(DiskUse::of(&disk).percent())
}
