//! Owner, mode, extended attributes and times of unpacked files.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;

use nix::fcntl::{AtFlags, OFlag};
use nix::sys::stat::{FchmodatFlags, Mode, UtimensatFlags, fchmod, fchmodat, futimens, utimensat};
use nix::unistd::{Gid, Uid, fchown, fchownat};

use super::dir::open_plain;
use super::{Kind, Member, xattr};
use crate::user_namespace::explain;

pub(super) fn set_directory_attributes(
    root: &OwnedFd,
    path: &[u8],
    member: &Member,
) -> io::Result<()> {
    let dir = open_plain(root, path, OFlag::O_RDONLY | OFlag::O_DIRECTORY)?;
    set_attributes(&dir, member, member.mode != IMPLIED_MODE)
}

/// Sets the attributes of an open file. The order matters: a new owner clears set-user-ID bits and
/// capabilities.
pub(super) fn set_attributes(file: &File, member: &Member, chmod: bool) -> io::Result<()> {
    if (member.uid, member.gid) != (0, 0) {
        fchown(file, Some(Uid::from_raw(member.uid)), Some(Gid::from_raw(member.gid)))
            .map_err(|errno| explain(errno, member.uid, member.gid))?;
    }
    if chmod {
        fchmod(file, Mode::from_bits_truncate(member.mode))?;
    }
    for (name, value) in member.xattrs.iter().filter(|(name, _)| xattr::allowed(name)) {
        match xattr::set(file, name, value) {
            // Like Docker, ignore attributes that the file system does not support.
            Err(error) if error.raw_os_error() == Some(nix::libc::ENOTSUP) => {}
            set => set?,
        }
    }
    Ok(futimens(file, &member.mtime, &member.mtime)?)
}

/// Sets the attributes of links, devices and FIFOs, which cannot be opened.
pub(super) fn set_special_attributes(
    dir: &OwnedFd,
    name: &[u8],
    member: &Member,
) -> io::Result<()> {
    let (uid, gid) = (Uid::from_raw(member.uid), Gid::from_raw(member.gid));
    if (member.uid, member.gid) != (0, 0) {
        fchownat(dir, name, Some(uid), Some(gid), AtFlags::AT_SYMLINK_NOFOLLOW)
            .map_err(|errno| explain(errno, member.uid, member.gid))?;
    }
    if member.kind != Kind::Symlink && member.mode & 0o7000 != 0 {
        let mode = Mode::from_bits_truncate(member.mode);
        fchmodat(dir, name, mode, FchmodatFlags::FollowSymlink)?;
    }
    let time = &member.mtime;
    Ok(utimensat(dir, name, time, time, UtimensatFlags::NoFollowSymlink)?)
}

/// Mode of directories without an entry.
pub(crate) const IMPLIED_MODE: u32 = 0o755;
