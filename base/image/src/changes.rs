//! Differences between the root file system of a container and its image, as a list, an archive or
//! a new image.
//!
//! Both sides are mounted overlays, so nothing here depends on how the kernel stores a writable
//! layer. The container may change its files at any time: no symbolic link is ever followed.

mod commit;
mod pack;

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::{ffi::OsStringExt, fs::MetadataExt};
use std::path::PathBuf;

use nix::fcntl::OFlag;

pub use commit::Commit;

use crate::tar::dir::{join, open_plain};

const DEPTH_MAX: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Added,
    Changed,
    Deleted,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Path without a leading slash.
    pub path: Vec<u8>,
    pub kind: Kind,
    /// Size of a regular file in bytes.
    pub size: u64,
}

/// Two root directories to compare.
pub struct Trees {
    pub container: File,
    /// `None`: all files of the container are new.
    pub image: Option<File>,
    /// Mount points that the runtime has created. They are changes only if something in them is.
    pub mount_points: Vec<&'static str>,
    /// A path that vanishes before a removal of the container deletes its first file. `None`: the container
    /// has no files of its own yet.
    pub home: Option<PathBuf>,
}

impl Trees {
    /// Returns the changes, each directory before its entries.
    pub fn changes(&self) -> io::Result<Vec<Change>> {
        let mut changes = Vec::new();
        self.compare(b"", self.image.as_ref(), 0, &mut changes)?;
        self.check_present()?;
        Ok(changes)
    }

    /// Tells a removal of the container from a program that deletes some of its files.
    fn check_present(&self) -> io::Result<()> {
        match self.home.as_ref().map_or(Ok(true), |home| home.try_exists())? {
            true => Ok(()),
            false => Err(io::Error::other("the container was removed meanwhile")),
        }
    }

    /// Compares the entries of a directory. `image` is `None` if the image has no such directory.
    fn compare(
        &self,
        dir: &[u8],
        image: Option<&File>,
        depth: usize,
        changes: &mut Vec<Change>,
    ) -> io::Result<()> {
        if depth > DEPTH_MAX {
            return Err(io::Error::other(format!("more than {DEPTH_MAX} nested directories")));
        }
        let mut names = list(&self.container, dir)?;
        names.extend(image.map(|image| list(image, dir)).transpose()?.unwrap_or_default());
        for path in names.iter().map(|name| join(dir, name)) {
            let old = image.map(|image| metadata(image, &path)).transpose()?.flatten();
            let Some(new) = metadata(&self.container, &path)? else {
                changes.extend(old.map(|_| Change { path, kind: Kind::Deleted, size: 0 }));
                continue;
            };
            if old.as_ref().is_some_and(|old| is_untouched(old, &new)) {
                continue;
            }
            let kind = if old.is_some() { Kind::Changed } else { Kind::Added };
            let size = if new.is_file() { new.len() } else { 0 };
            changes.push(Change { path: path.clone(), kind, size });
            let count = changes.len();
            if new.is_dir() {
                let image = image.filter(|_| old.is_some_and(|old| old.is_dir()));
                self.compare(&path, image, depth + 1, changes)?;
            }
            if changes.len() == count && self.mount_points.iter().any(|at| at.as_bytes() == path) {
                changes.pop();
            }
        }
        Ok(())
    }
}

/// Whether the container still sees the image's file. Any change copies a file and all directories
/// above it to the writable layer, which gives them a new ctime.
fn is_untouched(old: &Metadata, new: &Metadata) -> bool {
    let state = |of: &Metadata| (of.ctime(), of.ctime_nsec(), of.mtime(), of.mode(), of.len());
    state(old) == state(new)
}

/// Opens a file of any type without access to its content. Returns `None` if it does not exist.
fn locate(root: &File, path: &[u8]) -> io::Result<Option<File>> {
    match open_plain(root, path, OFlag::O_PATH | OFlag::O_NOFOLLOW) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => file.map(Some),
    }
}

/// Returns a path that leads to a located file, whatever has happened to its name.
fn handle(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

fn metadata(root: &File, path: &[u8]) -> io::Result<Option<Metadata>> {
    locate(root, path)?.map(|file| file.metadata()).transpose()
}

fn list(root: &File, dir: &[u8]) -> io::Result<BTreeSet<Vec<u8>>> {
    let Some(dir) = locate(root, dir)? else { return Ok(BTreeSet::new()) };
    fs::read_dir(handle(&dir))?.map(|entry| Ok(entry?.file_name().into_vec())).collect()
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    /// Deletes a path when the archive begins.
    struct Deleting(Option<PathBuf>);

    impl Write for Deleting {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.take().map(fs::remove_dir_all).transpose()?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn files_may_vanish_but_not_their_container() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().join("home");
        for name in ["a", "b", "c"] {
            fs::create_dir_all(home.join(name)).unwrap();
        }
        let container = File::open(&home).unwrap();
        let trees =
            Trees { container, image: None, mount_points: Vec::new(), home: Some(home.clone()) };
        trees.pack(Deleting(Some(home.join("b")))).unwrap();
        let error = trees.pack(Deleting(Some(home))).unwrap_err();
        assert_eq!(error.to_string(), "the container was removed meanwhile");
        assert!(trees.changes().is_err());
    }
}
