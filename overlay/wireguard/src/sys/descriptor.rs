//! Passes a file descriptor over a Unix domain socket.
#![allow(unsafe_code, reason = "ownership of a received descriptor; the block says why")]

use std::{
    io::{self, IoSlice, IoSliceMut},
    os::{
        fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd},
        unix::net::UnixStream,
    },
};

use nix::sys::socket::{self, ControlMessage, ControlMessageOwned, MsgFlags};

/// Sends a copy of `fd` with one byte.
pub fn send_descriptor(to: &UnixStream, fd: BorrowedFd<'_>) -> io::Result<()> {
    let (fds, byte) = ([fd.as_raw_fd()], [IoSlice::new(&[0])]);
    let rights = [ControlMessage::ScmRights(&fds)];
    socket::sendmsg::<()>(to.as_raw_fd(), &byte, &rights, MsgFlags::MSG_NOSIGNAL, None)?;
    Ok(())
}

/// Receives the result of [`send_descriptor`].
pub fn receive_descriptor(from: &UnixStream) -> io::Result<OwnedFd> {
    let (mut byte, mut control) = ([0], nix::cmsg_space!(RawFd));
    let (mut pieces, flags) = ([IoSliceMut::new(&mut byte)], MsgFlags::MSG_CMSG_CLOEXEC);
    let message = socket::recvmsg::<()>(from.as_raw_fd(), &mut pieces, Some(&mut control), flags)?;
    let mut received = Vec::new();
    for control in message.cmsgs()? {
        if let ControlMessageOwned::ScmRights(fds) = control {
            // SAFETY: the kernel has just created these descriptors, so nothing else owns them.
            received.extend(fds.into_iter().map(|fd| unsafe { OwnedFd::from_raw_fd(fd) }));
        }
    }
    received.pop().ok_or_else(|| io::ErrorKind::InvalidData.into())
}
