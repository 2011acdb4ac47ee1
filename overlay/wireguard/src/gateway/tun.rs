//! The TUN interface of a device, in the namespace of its router.
#![allow(unsafe_code, reason = "ioctl on a TUN device; each block says why it is sound")]

use std::{
    fs::File,
    io,
    os::{fd::AsRawFd as _, unix::fs::OpenOptionsExt as _},
    path::Path,
    thread,
};

use nix::{
    errno::Errno,
    sched::{CloneFlags, setns},
};

/// Opens or creates the interface. It stays with its routes when the process ends.
pub fn open(netns: &Path, name: &str) -> io::Result<File> {
    let netns = File::open(netns)?;
    // The interface belongs to the namespace in which this file was opened.
    let opening = thread::Builder::new().spawn(move || {
        setns(netns, CloneFlags::CLONE_NEWNET)?;
        File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open("/dev/net/tun")
    })?;
    let file = opening.join().map_err(|_| io::Error::other("the thread has panicked"))??;
    // SAFETY: all-zero is a valid ifreq.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name[..libc::IFNAMSIZ - 1].iter_mut().zip(name.bytes()) {
        *to = from as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: the request is an ifreq that lives until the call returns.
    Errno::result(unsafe {
        libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF as _, &raw mut request)
    })?;
    // SAFETY: the argument is a number.
    Errno::result(unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETPERSIST as _, 1) })?;
    Ok(file)
}
