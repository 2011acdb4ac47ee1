//! Mount points in a container's root. As in Docker, a symbolic link on the way is followed even if
//! its target is missing, and the target is created.

use std::{
    ffi::OsString,
    fs::{self, File},
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    fcntl::{OFlag, openat},
    sys::stat::Mode,
};

use super::{
    Error,
    rootfs::{make_dirs_inside, open_inside},
};

/// Maximum number of links in one path, see path_resolution(7).
const LINKS_MAX: usize = 40;

pub(super) fn open(root: &Path, path: &Path) -> io::Result<OwnedFd> {
    open_inside(&File::open(root)?.into(), path, OFlag::empty())
}

/// Opens a mount point inside `root`, creating it if missing: a directory, or a file if the source
/// is not a directory, such as a socket.
pub(super) fn open_or_create(
    root: &Path,
    target: &Path,
    bound: Option<&Path>,
) -> io::Result<OwnedFd> {
    if let Ok(found) = open(root, target) {
        return Ok(found);
    }
    let real = resolve(root, target)?;
    let make_dirs = |path| {
        make_dirs_inside(root, path).map_err(|error| match error {
            Error::Io { source, .. } => source,
            other => io::Error::other(other),
        })
    };
    if bound.is_none_or(Path::is_dir) {
        make_dirs(&real)?;
        return open(root, target);
    }
    let (Some(parent), Some(name)) = (real.parent(), real.file_name()) else {
        return Err(Errno::EINVAL.into());
    };
    make_dirs(parent)?;
    let flags = OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_WRONLY | OFlag::O_CLOEXEC;
    openat(open(root, parent)?, name, flags, Mode::from_bits_truncate(0o644))?;
    open(root, target)
}

/// Returns `path` without links, as seen from inside `root`. Its end need not exist. The result is
/// only a name: files must still be opened in a way that cannot leave the root.
pub(super) fn resolve(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let names = |path: &Path| Vec::from_iter(path.iter().rev().map(OsString::from));
    let (mut real, mut rest, mut links) = (PathBuf::new(), names(path), 0);
    while let Some(name) = rest.pop() {
        match name.to_str() {
            Some("/") => real.clear(),
            Some("..") => {
                real.pop();
            }
            Some(".") => {}
            _ => match fs::read_link(root.join(&real).join(&name)) {
                Ok(_) if links == LINKS_MAX => return Err(Errno::ELOOP.into()),
                Ok(link) => {
                    links += 1;
                    rest.extend(names(&link));
                }
                Err(_) => real.push(name),
            },
        }
    }
    Ok(Path::new("/").join(real))
}
