//! Notifications about the addresses of this host.

use std::{io, os::fd::AsRawFd as _};

use nix::sys::socket::{
    AddressFamily, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, socket,
};
use tokio::net::UnixDatagram;

/// Returns a future that is ready once an address has been added, renewed or removed since this
/// call. It is ready at once if the kernel cannot tell.
pub fn address_change() -> impl Future<Output = ()> {
    let socket = subscribe();
    async move {
        if let Ok(socket) = socket {
            let _ = socket.readable().await;
        }
    }
}

/// The type of the socket does not matter, because only its readiness is used.
fn subscribe() -> io::Result<UnixDatagram> {
    let socket = socket(
        AddressFamily::Netlink,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK,
        SockProtocol::NetlinkRoute,
    )?;
    let groups = libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV6_IFADDR;
    bind(socket.as_raw_fd(), &NetlinkAddr::new(0, groups.cast_unsigned()))?;
    UnixDatagram::from_std(socket.into())
}
