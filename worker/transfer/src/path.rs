//! Paths below the root of a copy, as bytes. That of the root is empty. The kernel gets only
//! single names, so a path may be longer than `PATH_MAX`.

use std::cmp::Ordering;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::PathBuf;

use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::{Errno, Result};

/// Each level takes a descriptor.
pub(crate) const MAX_DEPTH: usize = 512;

pub(crate) fn join(parent: &[u8], name: &[u8]) -> Vec<u8> {
    if parent.is_empty() { name.to_vec() } else { [parent, b"/", name].concat() }
}

/// Returns the parent and the name.
pub(crate) fn split(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|byte| *byte == b'/') {
        Some(slash) => (&path[..slash], &path[slash + 1..]),
        None => (b"", path),
    }
}

pub(crate) fn names(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/')
}

/// Returns whether a path names something below the root, in the one way to write it.
pub(crate) fn is_plain(path: &[u8]) -> bool {
    names(path).all(|name| !matches!(name, b"" | b"." | b".."))
}

pub(crate) fn is_below(path: &[u8], directory: &[u8]) -> bool {
    directory.is_empty() || path.strip_prefix(directory).is_some_and(|rest| rest.starts_with(b"/"))
}

/// Compares in the order of a walk.
pub(crate) fn compare(a: &[u8], b: &[u8]) -> Ordering {
    if a == b { Ordering::Equal } else { names(a).cmp(names(b)) }
}

pub(crate) fn shown(path: &[u8]) -> String {
    const LONGEST: usize = 300;
    match path.len() {
        0 => ".".to_owned(),
        1..=LONGEST => String::from_utf8_lossy(path).into_owned(),
        length => format!("...{}", String::from_utf8_lossy(&path[length - LONGEST..])),
    }
}

/// Opens an entry of a directory, without following a link or entering a mount.
pub(crate) fn open(directory: impl AsFd, name: &[u8], flags: OFlags) -> Result<OwnedFd> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    let mode = if flags.contains(OFlags::CREATE) { Mode::RUSR | Mode::WUSR } else { Mode::empty() };
    loop {
        match openat2(&directory, name, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, mode, resolve) {
            Err(Errno::INTR) => {}
            result => return result,
        }
    }
}

/// Returns a path to the very inode of a descriptor, for calls that refuse those of `O_PATH`.
pub(crate) fn of(descriptor: impl AsFd) -> PathBuf {
    format!("/proc/self/fd/{}", descriptor.as_fd().as_raw_fd()).into()
}
