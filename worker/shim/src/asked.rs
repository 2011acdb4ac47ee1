//! Datagrams with the local address that they were sent to. A socket for all addresses would
//! otherwise answer from the address that routing prefers, and the client would drop the answer.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, UdpSocket};
use std::os::fd::AsRawFd;

use crate::sys::check;

/// Room for one control message with `in6_pktinfo`, aligned like `cmsghdr`.
type Control = [u64; 8];

/// The two ends of a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ends {
    pub sender: SocketAddr,
    local: Local,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Local {
    Unknown,
    V4(Ipv4Addr),
    V6(Ipv6Addr),
}

/// Makes the kernel report the local address of each datagram.
pub fn report_address(socket: &UdpSocket) -> io::Result<()> {
    let (level, name) = match socket.local_addr()? {
        SocketAddr::V4(_) => (libc::IPPROTO_IP, libc::IP_PKTINFO),
        SocketAddr::V6(_) => (libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO),
    };
    let on: libc::c_int = 1;
    let (value, length) = ((&raw const on).cast(), size_of_val(&on) as libc::socklen_t);
    // SAFETY: `value` points to `length` readable bytes.
    check(unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, value, length) }).map(drop)
}

pub fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, Ends)> {
    let mut control = Control::default();
    let mut part = libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() };
    // SAFETY: all-zero bytes are valid for both structures, and everything that the message points
    // to outlives the call. The kernel has written an address of the family that it names.
    unsafe {
        let mut name: libc::sockaddr_in6 = std::mem::zeroed();
        let mut message: libc::msghdr = std::mem::zeroed();
        (message.msg_name, message.msg_namelen) = ((&raw mut name).cast(), size_of_val(&name) as _);
        (message.msg_iov, message.msg_iovlen) = (&raw mut part, 1);
        message.msg_control = control.as_mut_ptr().cast();
        message.msg_controllen = size_of::<Control>() as _;
        let length = libc::recvmsg(socket.as_raw_fd(), &raw mut message, 0);
        let length = usize::try_from(length).map_err(|_| io::Error::last_os_error())?;
        let port = u16::from_be(name.sin6_port);
        let sender = if libc::c_int::from(name.sin6_family) == libc::AF_INET {
            let name = (&raw const name).cast::<libc::sockaddr_in>().read();
            SocketAddr::from((name.sin_addr.s_addr.to_ne_bytes(), port))
        } else {
            SocketAddrV6::new(name.sin6_addr.s6_addr.into(), port, 0, name.sin6_scope_id).into()
        };
        Ok((length, Ends { sender, local: local(&message) }))
    }
}

/// # Safety
/// The kernel must have filled the control buffer of `message`.
unsafe fn local(message: &libc::msghdr) -> Local {
    // SAFETY: the header lies within the buffer, and is followed by the structure that it names.
    unsafe {
        let header = libc::CMSG_FIRSTHDR(message);
        match header.as_ref().map(|header| (header.cmsg_level, header.cmsg_type)) {
            Some((libc::IPPROTO_IP, libc::IP_PKTINFO)) => {
                let info = libc::CMSG_DATA(header).cast::<libc::in_pktinfo>().read_unaligned();
                // For a broadcast, this is an address of the interface.
                Local::V4(info.ipi_spec_dst.s_addr.to_ne_bytes().into())
            }
            Some((libc::IPPROTO_IPV6, libc::IPV6_PKTINFO)) => {
                let info = libc::CMSG_DATA(header).cast::<libc::in6_pktinfo>().read_unaligned();
                let address = Ipv6Addr::from(info.ipi6_addr.s6_addr);
                if address.is_multicast() { Local::Unknown } else { Local::V6(address) }
            }
            _ => Local::Unknown,
        }
    }
}

/// Sends a datagram back from the address that was asked.
pub fn answer(socket: &UdpSocket, data: &[u8], ends: Ends) -> io::Result<()> {
    let port = ends.sender.port().to_be();
    match (ends.sender, ends.local) {
        (SocketAddr::V4(to), Local::V4(from)) => {
            let address = |ip: Ipv4Addr| libc::in_addr { s_addr: u32::from_ne_bytes(ip.octets()) };
            let name = libc::sockaddr_in {
                sin_family: libc::AF_INET as _,
                sin_port: port,
                sin_addr: address(*to.ip()),
                sin_zero: [0; 8],
            };
            let (ipi_spec_dst, ipi_addr) = (address(from), address(Ipv4Addr::UNSPECIFIED));
            let info = libc::in_pktinfo { ipi_ifindex: 0, ipi_spec_dst, ipi_addr };
            send(socket, data, name, (libc::IPPROTO_IP, libc::IP_PKTINFO), info)
        }
        (SocketAddr::V6(to), Local::V6(from)) => {
            let name = libc::sockaddr_in6 {
                sin6_family: libc::AF_INET6 as _,
                sin6_port: port,
                sin6_flowinfo: 0,
                sin6_addr: libc::in6_addr { s6_addr: to.ip().octets() },
                sin6_scope_id: to.scope_id(),
            };
            let ipi6_addr = libc::in6_addr { s6_addr: from.octets() };
            let info = libc::in6_pktinfo { ipi6_addr, ipi6_ifindex: to.scope_id() };
            send(socket, data, name, (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO), info)
        }
        _ => socket.send_to(data, ends.sender).map(drop),
    }
}

fn send<Name, Info>(
    socket: &UdpSocket,
    data: &[u8],
    mut name: Name,
    (level, kind): (libc::c_int, libc::c_int),
    info: Info,
) -> io::Result<()> {
    const { assert!(size_of::<libc::cmsghdr>() + size_of::<Info>() + 8 <= size_of::<Control>()) };
    let mut control = Control::default();
    let mut part = libc::iovec { iov_base: data.as_ptr().cast_mut().cast(), iov_len: data.len() };
    // SAFETY: all-zero bytes are a valid msghdr, the control buffer has room for the header and
    // `info`, and everything that the message points to outlives the call, which only reads it.
    let sent = unsafe {
        let mut message: libc::msghdr = std::mem::zeroed();
        (message.msg_name, message.msg_namelen) = ((&raw mut name).cast(), size_of::<Name>() as _);
        (message.msg_iov, message.msg_iovlen) = (&raw mut part, 1);
        message.msg_control = control.as_mut_ptr().cast();
        message.msg_controllen = libc::CMSG_SPACE(size_of::<Info>() as _) as _;
        let header = libc::CMSG_FIRSTHDR(&raw const message);
        ((*header).cmsg_level, (*header).cmsg_type) = (level, kind);
        (*header).cmsg_len = libc::CMSG_LEN(size_of::<Info>() as _) as _;
        libc::CMSG_DATA(header).cast::<Info>().write_unaligned(info);
        libc::sendmsg(socket.as_raw_fd(), &raw const message, 0)
    };
    if sent < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
