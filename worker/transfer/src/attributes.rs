//! Owner, mode, time and extended attributes, which include ACLs and capabilities.

use std::os::fd::BorrowedFd;

use rustix::fs::{self, AtFlags, CWD, Gid, Mode, Stat, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::{Errno, Result};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::path;

/// Other attributes, such as the labels of SELinux, belong to the host or its file system.
const COPIED: [&[u8]; 5] =
    [b"user.", b"trusted.", b"system.posix_acl_", b"security.capability", b"security.NTACL"];
/// The kernel's limit for a value, and for the list of names.
const LARGEST_VALUE: usize = 64 << 10;
const LARGEST_SUM: usize = 2 << 20;

/// Seconds since 1970, and nanoseconds after them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Time(pub i64, pub u32);

impl Time {
    pub(crate) fn now() -> Self {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        Self(now.as_secs().cast_signed(), now.subsec_nanos())
    }

    pub(crate) fn modified(stat: &Stat) -> Self {
        Self(stat.st_mtime, stat.st_mtime_nsec as u32)
    }

    pub(crate) fn changed(stat: &Stat) -> Self {
        Self(stat.st_ctime, stat.st_ctime_nsec as u32)
    }

    pub(crate) fn apply(self, to: Handle<'_>) -> Result<()> {
        let times = Timestamps {
            last_access: Timespec { tv_sec: 0, tv_nsec: fs::UTIME_OMIT },
            last_modification: Timespec { tv_sec: self.0, tv_nsec: self.1.into() },
        };
        match to {
            Handle::Open(file) => fs::futimens(file, &times),
            Handle::Path(file) => fs::utimensat(CWD, path::of(file), &times, AtFlags::empty()),
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Handle<'a> {
    Open(BorrowedFd<'a>),
    /// Opened with `O_PATH`.
    Path(BorrowedFd<'a>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Attributes {
    pub user: u32,
    pub group: u32,
    pub mode: u32,
    pub modified: Time,
    pub extended: Vec<(ByteBuf, ByteBuf)>,
}

impl Attributes {
    pub(crate) fn basic(stat: &Stat) -> Self {
        let (mode, modified) = (stat.st_mode & 0o7777, Time::modified(stat));
        Self { user: stat.st_uid, group: stat.st_gid, mode, modified, extended: Vec::new() }
    }

    pub(crate) fn read(from: Handle<'_>, stat: &Stat) -> Result<Self> {
        let (mut extended, mut sum) = (Vec::new(), 0);
        for name in names(from)? {
            let value = match sized(|buffer| match from {
                Handle::Open(file) => fs::fgetxattr(file, &name[..], buffer),
                Handle::Path(file) => fs::getxattr(path::of(file), &name[..], buffer),
            }) {
                Err(Errno::NODATA) => continue,
                value => value?,
            };
            sum += value.len();
            if sum > LARGEST_SUM {
                return Err(Errno::TOOBIG);
            }
            extended.push((name.into(), value.into()));
        }
        Ok(Self { extended, ..Self::basic(stat) })
    }

    /// Must follow the last write, which removes capabilities.
    pub(crate) fn apply(&self, to: Handle<'_>) -> Result<()> {
        let (Handle::Open(file) | Handle::Path(file)) = to;
        if self.user == u32::MAX || self.group == u32::MAX {
            return Err(Errno::INVAL);
        }
        // First, because a new owner clears setuid and capabilities.
        let (user, group) = (Uid::from_raw(self.user), Gid::from_raw(self.group));
        fs::chownat(file, "", Some(user), Some(group), AtFlags::EMPTY_PATH)?;
        // Even a new file may have some: it inherits the default ACL of its directory.
        for name in names(to)? {
            match to {
                Handle::Open(_) => fs::fremovexattr(file, name)?,
                Handle::Path(_) => fs::removexattr(path::of(file), name)?,
            }
        }
        for (name, value) in self.extended.iter().filter(|(name, _)| is_copied(name)) {
            let (name, flags) = (&name[..], XattrFlags::empty());
            match to {
                Handle::Open(_) => fs::fsetxattr(file, name, value, flags)?,
                Handle::Path(_) => fs::setxattr(path::of(file), name, value, flags)?,
            }
        }
        let mode = Mode::from_raw_mode(self.mode & 0o7777);
        match to {
            Handle::Open(_) => fs::fchmod(file, mode)?,
            Handle::Path(_)
                if fs::FileType::from_raw_mode(fs::fstat(file)?.st_mode).is_symlink() => {}
            Handle::Path(_) => fs::chmod(path::of(file), mode)?,
        }
        self.modified.apply(to)
    }
}

fn is_copied(name: &[u8]) -> bool {
    COPIED.iter().any(|prefix| name.starts_with(prefix))
}

fn names(of: Handle<'_>) -> Result<Vec<Vec<u8>>> {
    let list = match sized(|buffer| match of {
        Handle::Open(file) => fs::flistxattr(file, buffer),
        Handle::Path(file) => fs::listxattr(path::of(file), buffer),
    }) {
        Err(Errno::NOTSUP) => Vec::new(),
        list => list?,
    };
    Ok(list.split(|byte| *byte == 0).filter(|name| is_copied(name)).map(Vec::from).collect())
}

/// Calls a function with a buffer that is large enough, even if the result grows meanwhile.
fn sized(call: impl Fn(&mut [u8]) -> Result<usize>) -> Result<Vec<u8>> {
    let with = |buffer: &mut [u8]| call(buffer).map(|length| buffer[..length].to_vec());
    match with(&mut [0; 256]) {
        Err(Errno::RANGE) => with(&mut vec![0; LARGEST_VALUE]),
        result => result,
    }
}
