//! Paths that cannot lead out of a directory.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use nix::errno::Errno;
#[cfg(target_os = "linux")]
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};

/// Opens `path` as a process whose root directory is `root` would.
#[cfg(target_os = "linux")]
pub(crate) fn open_in(root: &impl AsFd, path: &[u8], flags: OFlag) -> io::Result<File> {
    open(root, path, flags, ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS)
}

/// Opens `path` below `root`, and refuses symbolic links with ELOOP.
#[cfg(target_os = "linux")]
pub(crate) fn open_plain(root: &impl AsFd, path: &[u8], flags: OFlag) -> io::Result<File> {
    open(root, path, flags, ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS)
}

#[cfg(target_os = "linux")]
fn open(root: &impl AsFd, path: &[u8], flags: OFlag, resolve: ResolveFlag) -> io::Result<File> {
    let path = if path.is_empty() { b"." } else { path };
    loop {
        let how = OpenHow::new().flags(flags | OFlag::O_CLOEXEC).resolve(resolve);
        match openat2(root, path, how) {
            // A file was renamed while the kernel followed a "..".
            Err(Errno::EAGAIN) => {}
            file => return Ok(OwnedFd::into(file?)),
        }
    }
}

/// Removes empty and "." parts from a path, and resolves ".." by the text alone, as Docker does.
/// The parent of the root is the root, because Docker unpacks in a chroot.
pub(crate) fn clean(path: &[u8]) -> Vec<u8> {
    let mut parts: Vec<&[u8]> = Vec::new();
    for part in path.split(|byte| *byte == b'/') {
        match part {
            b"" | b"." => {}
            b".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join(&b'/')
}

/// Splits a path into the directory and the last part.
pub(crate) fn split(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|byte| *byte == b'/') {
        Some(slash) => (&path[..slash], &path[slash + 1..]),
        None => (b"", path),
    }
}

pub(crate) fn join(dir: &[u8], name: &[u8]) -> Vec<u8> {
    if dir.is_empty() { name.to_owned() } else { [dir, b"/", name].concat() }
}

pub(super) fn is_within(path: &[u8], dir: &[u8]) -> bool {
    path.strip_prefix(dir).is_some_and(|rest| dir.is_empty() || rest.is_empty() || rest[0] == b'/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_cleaned() {
        for (path, expected) in
            [("./a//b/", "a/b"), ("/a/../b", "b"), ("./", ""), ("..", ""), ("a/../../b", "b")]
        {
            assert_eq!(clean(path.as_bytes()), expected.as_bytes(), "{path}");
        }
        assert!(is_within(b"a/b", b"a") && is_within(b"a", b"a") && is_within(b"a", b""));
        assert!(!is_within(b"ab", b"a"));
    }
}
