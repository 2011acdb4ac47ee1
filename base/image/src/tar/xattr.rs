//! Extended attributes of open files.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, AsRawFd};

use nix::libc;

/// Whether an image may set an attribute. `trusted.overlay.*` and `user.overlay.*` control
/// overlayfs, and could make it show a file of another image.
pub(crate) fn allowed(name: &[u8]) -> bool {
    let posix_acl = name.starts_with(b"system.posix_acl_");
    let user = name.starts_with(b"user.") && !name.starts_with(b"user.overlay.");
    name == b"security.capability" || posix_acl || user
}

pub(crate) fn set(file: &impl AsFd, name: &[u8], value: &[u8]) -> io::Result<()> {
    let name = CString::new(name)?;
    let fd = file.as_fd().as_raw_fd();
    // SAFETY: the name ends with NUL, and the value is as long as stated.
    check(unsafe { libc::fsetxattr(fd, name.as_ptr(), value.as_ptr().cast(), value.len(), 0) }
        as isize)?;
    Ok(())
}

/// Returns the value, or `None` if the attribute does not exist or the file system has no
/// attributes.
pub(crate) fn get(file: &impl AsFd, name: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let name = CString::new(name)?;
    let fd = file.as_fd().as_raw_fd();
    let read = |buffer: &mut [u8]| {
        // SAFETY: the kernel writes no more than the buffer's length.
        check(unsafe {
            libc::fgetxattr(fd, name.as_ptr(), buffer.as_mut_ptr().cast(), buffer.len())
        })
    };
    match read_all(read) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENODATA | libc::ENOTSUP)) => {
            Ok(None)
        }
        value => value.map(Some),
    }
}

pub(crate) fn names(file: &impl AsFd) -> io::Result<Vec<Vec<u8>>> {
    let fd = file.as_fd().as_raw_fd();
    let read = |buffer: &mut [u8]| {
        // SAFETY: the kernel writes no more than the buffer's length.
        check(unsafe { libc::flistxattr(fd, buffer.as_mut_ptr().cast(), buffer.len()) })
    };
    match read_all(read) {
        Err(error) if error.raw_os_error() == Some(libc::ENOTSUP) => Ok(Vec::new()),
        list => {
            let list = list?;
            let names = list.split(|byte| *byte == 0).filter(|name| !name.is_empty());
            Ok(names.map(<[u8]>::to_vec).collect())
        }
    }
}

/// Returns the names and values of a file's attributes that are [`allowed`].
pub(crate) fn all_allowed(file: &impl AsFd) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let mut all = Vec::new();
    for name in names(file)?.into_iter().filter(|name| allowed(name)) {
        all.extend(get(file, &name)?.map(|value| (name, value)));
    }
    Ok(all)
}

/// Reads into a buffer of the largest size that the kernel supports.
fn read_all(read: impl Fn(&mut [u8]) -> io::Result<usize>) -> io::Result<Vec<u8>> {
    const XATTR_SIZE_MAX: usize = 1 << 16;
    // Most files have no attributes, and both we and the kernel would clear the buffer.
    if read(&mut [])? == 0 {
        return Ok(Vec::new());
    }
    let mut buffer = vec![0; XATTR_SIZE_MAX];
    let length = read(&mut buffer)?;
    buffer.truncate(length);
    Ok(buffer)
}

fn check(result: isize) -> io::Result<usize> {
    usize::try_from(result).map_err(|_| io::Error::last_os_error())
}
