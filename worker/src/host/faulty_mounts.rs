//! Finds the mounts of running containers that answer, but do not keep what is written to them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::ErrorKind,
    os::unix::fs::MetadataExt as _,
    path::PathBuf,
};

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};

use super::readings::Readings;

static FAULTS: Readings<Mounted, String> = Readings::new();

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mounted {
    /// The container's root directory, as the host sees it.
    pub root: PathBuf,
    pub target: String,
    pub source: PathBuf,
    /// A file on the same disk that must be writable.
    pub writable: Option<PathBuf>,
}

/// Returns the faults as of the last call. Never blocks.
pub fn among(mounts: &BTreeSet<Mounted>) -> BTreeMap<Mounted, String> {
    FAULTS.advance(mounts, Mounted::fault)
}

impl Mounted {
    fn fault(&self) -> Option<String> {
        let Self { target, source, .. } = self;
        // ext4 does not show in its flags that an error has made it read-only. This open writes nothing.
        let opened = self.writable.as_ref().map(|file| File::options().write(true).open(file));
        if matches!(opened, Some(Err(error)) if error.kind() == ErrorKind::ReadOnlyFilesystem) {
            return Some(format!("the disk of {target} is read-only"));
        }
        self.is_covered()?.then(|| {
            format!(
                "{target} is not on the file system that is now mounted at {}",
                source.display()
            )
        })
    }

    fn is_covered(&self) -> Option<bool> {
        let outside = self.source.metadata().ok().filter(|source| source.is_dir())?;
        let how = OpenHow::new()
            .flags(OFlag::O_PATH | OFlag::O_CLOEXEC)
            .resolve(ResolveFlag::RESOLVE_IN_ROOT);
        let inside = openat2(File::open(&self.root).ok()?, self.target.as_str(), how).ok()?;
        Some(File::from(inside).metadata().ok()?.dev() != outside.dev())
    }
}
