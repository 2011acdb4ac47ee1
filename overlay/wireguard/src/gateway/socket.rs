//! The gateway's UDP socket. A host may have several addresses, such as a floating one, and NAT lets
//! only replies from the right one through.

use std::{
    io::{self, IoSlice, IoSliceMut},
    net::{IpAddr, SocketAddr},
    os::fd::{AsFd, AsRawFd as _, BorrowedFd},
};

use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
    sockopt,
};

use super::peers::Route;
use crate::sys::Udp;

pub struct Socket(Udp);

impl Socket {
    pub fn bind(port: u16) -> io::Result<Self> {
        let udp = Udp::bind(port)?;
        // Fails on kernels that never combine datagrams.
        let _ = setsockopt(&udp, sockopt::UdpGroSegment, &false);
        // An IPv6 socket reports IPv4 addresses as mapped ones.
        setsockopt(&udp, sockopt::Ipv6RecvPacketInfo, &true)
            .or_else(|_| setsockopt(&udp, sockopt::Ipv4PacketInfo, &true))?;
        Ok(Self(udp))
    }

    /// Returns the length and the addresses of the next datagram, if there is one.
    pub fn receive(&self, buffer: &mut [u8]) -> Option<(usize, Route)> {
        let mut control = nix::cmsg_space!(i32, i32, libc::in6_pktinfo);
        let (fd, mut pieces) = (self.as_fd().as_raw_fd(), [IoSliceMut::new(buffer)]);
        let message = recvmsg(fd, &mut pieces, Some(&mut control), MsgFlags::empty()).ok()?;
        let local = message.cmsgs().ok()?.find_map(|control| match control {
            ControlMessageOwned::Ipv6PacketInfo(it) => Some(it.ipi6_addr.s6_addr.into()),
            ControlMessageOwned::Ipv4PacketInfo(it) => {
                Some(it.ipi_addr.s_addr.to_ne_bytes().into())
            }
            _ => None,
        });
        let source: SockaddrStorage = message.address?;
        let remote = match source.as_sockaddr_in6() {
            Some(source) => SocketAddr::V6((*source).into()),
            None => SocketAddr::V4((*source.as_sockaddr_in()?).into()),
        };
        Some((message.bytes, Route { remote, local }))
    }

    pub fn send(&self, route: Route, datagram: &[u8]) -> nix::Result<usize> {
        let (fd, to) = (self.as_fd().as_raw_fd(), SockaddrStorage::from(route.remote));
        let send = |control: &[ControlMessage<'_>]| {
            sendmsg(fd, &[IoSlice::new(datagram)], control, MsgFlags::empty(), Some(&to))
        };
        match route.local {
            Some(IpAddr::V6(ip)) => {
                let ipi6_addr = libc::in6_addr { s6_addr: ip.octets() };
                let info = libc::in6_pktinfo { ipi6_addr, ipi6_ifindex: 0 };
                send(&[ControlMessage::Ipv6PacketInfo(&info)])
            }
            Some(IpAddr::V4(ip)) => {
                let ip = libc::in_addr { s_addr: u32::from_ne_bytes(ip.octets()) };
                let info = libc::in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: ip, ipi_addr: ip };
                send(&[ControlMessage::Ipv4PacketInfo(&info)])
            }
            None => send(&[]),
        }
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
