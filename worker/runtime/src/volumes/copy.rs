//! Copies of directories with all attributes. Nobody changes the source meanwhile.

use std::collections::HashMap;
use std::ffi::{CString, OsStr};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{Mode, SFlag, UtimensatFlags, mknod, utimensat};
use nix::sys::time::TimeSpec;

/// Extended attributes that are copied. Others belong to the host, or to the file system.
const ATTRIBUTES: [&[u8]; 3] = [b"security.capability", b"system.posix_acl_", b"user."];
/// Attributes of overlayfs in a user namespace. A copy of them would hide files.
const OVERLAY: &[u8] = b"user.overlay.";

/// Copies a directory to `to`, which does not exist, and returns the number of its entries.
pub(super) fn tree(from: &Path, to: &Path) -> io::Result<u64> {
    let mut links = HashMap::new();
    copy_dir(from, to, &mut links)
}

fn copy_dir(from: &Path, to: &Path, links: &mut HashMap<(u64, u64), PathBuf>) -> io::Result<u64> {
    fs::create_dir(to)?;
    let mut count = 0;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        let meta = fs::symlink_metadata(&from)?;
        count += 1;
        if meta.is_dir() {
            count += copy_dir(&from, &to, links)?;
            continue;
        }
        if meta.nlink() > 1 {
            if let Some(first) = links.get(&(meta.dev(), meta.ino())) {
                fs::hard_link(first, &to)?;
                continue;
            }
            links.insert((meta.dev(), meta.ino()), to.clone());
        }
        copy_file(&from, &to, &meta)?;
    }
    attributes(from, to)?;
    Ok(count)
}

fn copy_file(from: &Path, to: &Path, meta: &Metadata) -> io::Result<()> {
    let kind = meta.file_type();
    if kind.is_symlink() {
        symlink(fs::read_link(from)?, to)?;
    } else if kind.is_file() {
        fs::copy(from, to)?;
    } else if kind.is_socket() {
        // Of no use without the process that listens.
        return Ok(());
    } else {
        let kind = SFlag::from_bits_truncate(meta.mode() & SFlag::S_IFMT.bits());
        mknod(to, kind, Mode::S_IRUSR, meta.rdev())?;
    }
    attributes(from, to)
}

/// Copies owner, mode, extended attributes and times.
pub(crate) fn attributes(from: &Path, to: &Path) -> io::Result<()> {
    let meta = fs::symlink_metadata(from)?;
    lchown(to, Some(meta.uid()), Some(meta.gid()))?;
    if !meta.is_symlink() {
        // After the owner, whose change clears setuid.
        fs::set_permissions(to, fs::Permissions::from_mode(meta.mode() & 0o7777))?;
        extended_attributes(from, to)?;
    }
    let time = |seconds, nanos| TimeSpec::new(seconds, nanos);
    let accessed = time(meta.atime(), meta.atime_nsec());
    let modified = time(meta.mtime(), meta.mtime_nsec());
    Ok(utimensat(AT_FDCWD, to, &accessed, &modified, UtimensatFlags::NoFollowSymlink)?)
}

fn extended_attributes(from: &Path, to: &Path) -> io::Result<()> {
    let path = |path: &Path| CString::new(path.as_os_str().as_bytes()).map_err(io::Error::other);
    let (from, to) = (path(from)?, path(to)?);
    // SAFETY (all calls): the names are NUL-terminated, the buffers have the sizes given, and all of
    // them outlive the calls.
    let names =
        read(|buffer, size| unsafe { libc::llistxattr(from.as_ptr(), buffer.cast(), size) })?;
    for name in names.split(|byte| *byte == 0) {
        if !ATTRIBUTES.iter().any(|kind| name.starts_with(kind)) || name.starts_with(OVERLAY) {
            continue;
        }
        let name = CString::new(name)?;
        let value = read(|buffer, size| unsafe {
            libc::lgetxattr(from.as_ptr(), name.as_ptr(), buffer.cast(), size)
        })?;
        let set = unsafe {
            libc::lsetxattr(to.as_ptr(), name.as_ptr(), value.as_ptr().cast(), value.len(), 0)
        };
        match Errno::result(set) {
            // The volume's file system has none.
            Ok(_) | Err(Errno::ENOTSUP) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(())
}

/// Calls a function that needs to know the size of its result.
fn read(call: impl Fn(*mut u8, usize) -> isize) -> io::Result<Vec<u8>> {
    let size = match Errno::result(call(std::ptr::null_mut(), 0)) {
        Err(Errno::ENOTSUP) => return Ok(Vec::new()),
        size => size?.cast_unsigned(),
    };
    let mut buffer = vec![0; size];
    let size = Errno::result(call(buffer.as_mut_ptr(), size))?.cast_unsigned();
    buffer.truncate(size);
    Ok(buffer)
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Returns the bytes of all files below a directory, as far as they can be read.
pub(super) fn size(path: &Path) -> u64 {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(meta) if meta.is_dir() => size(&entry.path()),
        Ok(meta) if meta.is_file() => meta.len(),
        _ => 0,
    };
    entries.filter(|entry| entry.file_name() != OsStr::new("lost+found")).map(size).sum()
}
