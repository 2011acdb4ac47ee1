//! Markers of overlayfs. A whiteout hides a file of lower layers, an opaque directory all files
//! that lower layers have in it.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use nix::errno::Errno;
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::{Mode, SFlag, mknodat};
use nix::unistd::{UnlinkatFlags, unlinkat};

use super::dir::{is_within, open_plain, split};
use super::xattr;
use crate::user_namespace;

const OPAQUE: &str = "opaque";
const WHITEOUT: &str = "whiteout";
/// Value of `OPAQUE` for a directory that has whiteout files and is not opaque.
const HAS_WHITEOUTS: &[u8] = b"x";

/// Returns the full name of an attribute of overlayfs. See the option `userxattr`.
fn attribute(name: &str) -> Vec<u8> {
    let class = if user_namespace::is_inside() { "user" } else { "trusted" };
    format!("{class}.overlay.{name}").into_bytes()
}

/// The whiteouts of one layer, by directory.
///
/// A whiteout is normally a character device 0:0. A file system that is an overlay itself refuses
/// it; there the whiteout is an empty file with an attribute, in a directory with another
/// attribute.
#[derive(Default)]
pub(super) struct Whiteouts(BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Kind>>);

#[derive(PartialEq)]
enum Kind {
    Device,
    File,
}

impl Whiteouts {
    /// Creates a whiteout. Fails with EEXIST if the layer itself has a file with this name.
    pub(super) fn make(&mut self, dir: &OwnedFd, path: &[u8], name: &[u8]) -> io::Result<()> {
        let kind = match mknodat(dir, name, SFlag::S_IFCHR, Mode::empty(), 0) {
            Err(Errno::EPERM) => {
                let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
                xattr::set(&openat(dir, name, flags, Mode::empty())?, &attribute(WHITEOUT), b"y")?;
                Kind::File
            }
            made => made.map(|()| Kind::Device)?,
        };
        self.0.entry(path.to_owned()).or_default().insert(name.to_owned(), kind);
        Ok(())
    }

    /// Removes the whiteout of `name`. Returns whether there was one.
    pub(super) fn remove(&mut self, dir: &OwnedFd, path: &[u8], name: &[u8]) -> io::Result<bool> {
        let found = self.0.get_mut(path).is_some_and(|names| names.remove(name).is_some());
        if found {
            unlinkat(dir, name, UnlinkatFlags::NoRemoveDir)?;
        }
        Ok(found)
    }

    pub(super) fn forget(&mut self, removed: &[u8]) {
        self.0.retain(|path, _| !is_within(path, removed));
    }

    /// Removes whiteouts that hide nothing, and marks the directories that have whiteout files.
    pub(super) fn finish(self, root: &OwnedFd) -> io::Result<()> {
        let mut marked = false;
        for (path, names) in self.0 {
            let dir = open_plain(root, &path, OFlag::O_RDONLY | OFlag::O_DIRECTORY)?;
            if is_below_opaque(root, &path)? {
                // Overlayfs lists a directory without lower ones unchanged, with its whiteouts.
                for name in names.keys() {
                    unlinkat(&dir, name.as_slice(), UnlinkatFlags::NoRemoveDir)?;
                }
            } else if names.values().any(|kind| *kind == Kind::File) {
                xattr::set(&dir, &attribute(OPAQUE), HAS_WHITEOUTS)?;
                marked = true;
            }
        }
        // The kernel looks for whiteout files only in layers whose root has the mark.
        if marked { xattr::set(root, &attribute(OPAQUE), HAS_WHITEOUTS) } else { Ok(()) }
    }
}

/// Whether the directory or one of its parents is opaque.
fn is_below_opaque(root: &OwnedFd, mut path: &[u8]) -> io::Result<bool> {
    loop {
        if is_opaque(&open_plain(root, path, OFlag::O_RDONLY | OFlag::O_DIRECTORY)?)? {
            return Ok(true);
        }
        if path.is_empty() {
            return Ok(false);
        }
        path = split(path).0;
    }
}

pub(super) fn make_opaque(dir: &impl AsFd) -> io::Result<()> {
    xattr::set(dir, &attribute(OPAQUE), b"y")
}

pub(crate) fn is_opaque(dir: &impl AsFd) -> io::Result<bool> {
    Ok(xattr::get(dir, &attribute(OPAQUE))?.is_some_and(|value| value == b"y"))
}
