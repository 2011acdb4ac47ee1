//! UDP socket of one lane, which handles many datagrams of one peer in each system call.

use std::{
    io::{self, IoSlice, IoSliceMut},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
    sync::atomic::{AtomicBool, Ordering},
    time::Instant,
};

use nix::{
    errno::Errno,
    sys::socket::{
        self, AddressFamily, ControlMessage, ControlMessageOwned, MsgFlags, MultiHeaders, SockFlag,
        SockType, SockaddrIn, SockaddrIn6, SockaddrStorage, setsockopt, sockopt,
    },
};

/// Size of the socket's buffers. With the default size a burst of 64 KB frames loses datagrams at
/// half load.
const BUFFER: usize = 8 << 20;
/// Most segments of one call (`UDP_MAX_SEGMENTS`, linux/udp.h; newer kernels accept more).
pub const SEGMENTS: usize = 64;
/// Most bytes of one call: the longest IPv4 datagram.
pub const SEND_BYTES: usize = 65_507;
/// Index of the loopback device in every network namespace.
const LOOPBACK: i32 = 1;

/// A bound IPv6 socket that also accepts IPv4, or an IPv4 socket on a node without IPv6.
#[derive(Debug)]
pub struct Udp {
    fd: OwnedFd,
    family: AddressFamily,
    /// Whether the kernel splits what is sent. Disabled for good once a device does not support it.
    segments: AtomicBool,
    opened: Instant,
}

/// Result of one receive call: datagrams of equal length in sequence; the last may be shorter.
#[derive(Clone, Copy, Debug)]
pub struct Received {
    /// Length of all datagrams.
    pub length: usize,
    /// Length of one datagram.
    pub segment: usize,
    pub source: SocketAddr,
    /// Traffic class of their IP headers; the kernel only combines datagrams of the same class.
    pub class: u8,
    /// Their destination, if this host has sent them to itself; see [`Udp::report_loopback`].
    pub loopback: Option<Ipv4Addr>,
}

/// A field of the IP header that the kernel would otherwise choose.
#[derive(Clone, Copy, Debug)]
pub enum Extra {
    Source(Ipv4Addr),
    /// Time to live.
    Hops(u8),
}

/// Data that is sent in one call.
#[derive(Clone, Copy, Debug)]
pub struct Sending<'a> {
    /// All datagrams in sequence.
    pub bytes: &'a [u8],
    /// Length of each; the last may be shorter.
    pub segment: usize,
    /// Traffic class of their IP headers.
    pub class: u8,
}

impl<'a> Sending<'a> {
    /// Creates a single datagram with traffic class 0.
    pub fn one(bytes: &'a [u8]) -> Self {
        Self { bytes, segment: bytes.len(), class: 0 }
    }
}

impl Udp {
    /// Binds `port` on all addresses.
    pub fn bind(port: u16) -> io::Result<Self> {
        match Self::bind_v6(port) {
            Err(Errno::EAFNOSUPPORT | Errno::EADDRNOTAVAIL) => Ok(Self::bind_v4(port)?),
            bound => Ok(bound?),
        }
    }

    fn bind_v6(port: u16) -> nix::Result<Self> {
        let udp = Self::open(AddressFamily::Inet6)?;
        setsockopt(&udp.fd, sockopt::Ipv6V6Only, &false)?;
        let address = SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, port, 0, 0);
        socket::bind(udp.fd.as_raw_fd(), &SockaddrIn6::from(address))?;
        Ok(udp)
    }

    fn bind_v4(port: u16) -> nix::Result<Self> {
        let udp = Self::open(AddressFamily::Inet)?;
        let address = std::net::SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, port);
        socket::bind(udp.fd.as_raw_fd(), &SockaddrIn::from(address))?;
        Ok(udp)
    }

    fn open(family: AddressFamily) -> nix::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let fd = socket::socket(family, SockType::Datagram, flags, None)?;
        // Without CAP_NET_ADMIN in the initial user namespace the system's limits apply.
        if setsockopt(&fd, sockopt::RcvBufForce, &BUFFER).is_err() {
            setsockopt(&fd, sockopt::RcvBuf, &BUFFER)?;
        }
        if setsockopt(&fd, sockopt::SndBufForce, &BUFFER).is_err() {
            setsockopt(&fd, sockopt::SndBuf, &BUFFER)?;
        }
        // Routers may fragment outer packets: the path's MTU is not always the configured one.
        super::sockopt::let_routers_fragment(&fd, family)?;
        // An IPv6 socket needs it for IPv4 packets too: see ip(7) and ipv6(7).
        setsockopt(&fd, sockopt::IpRecvTos, &true)?;
        if family == AddressFamily::Inet6 {
            setsockopt(&fd, sockopt::Ipv6RecvTClass, &true)?;
        }
        // Old kernels do not support it; each datagram is then received alone.
        let _ = setsockopt(&fd, sockopt::UdpGroSegment, &true);
        Ok(Self { fd, family, segments: AtomicBool::new(true), opened: Instant::now() })
    }

    /// Makes [`Self::receive`] report the destination of datagrams on the loopback device.
    pub fn report_loopback(&self) -> io::Result<()> {
        Ok(setsockopt(&self.fd, sockopt::Ipv4PacketInfo, &true)?)
    }

    pub fn opened(&self) -> Instant {
        self.opened
    }

    /// Receives datagrams of one sender; `None` if there are none.
    pub fn receive(&self, buffer: &mut [u8]) -> io::Result<Option<Received>> {
        let mut control = nix::cmsg_space!(i32, i32, libc::in_pktinfo);
        let mut pieces = [IoSliceMut::new(buffer)];
        let message = match socket::recvmsg::<SockaddrStorage>(
            self.fd.as_raw_fd(),
            &mut pieces,
            Some(&mut control),
            MsgFlags::empty(),
        ) {
            Ok(message) => message,
            Err(Errno::EAGAIN) => return Ok(None),
            Err(errno) => return Err(errno.into()),
        };
        let (mut segment, mut class, mut loopback) = (None, 0, None);
        for control in message.cmsgs()? {
            match control {
                ControlMessageOwned::UdpGroSegments(bytes) => segment = usize::try_from(bytes).ok(),
                ControlMessageOwned::Ipv4Tos(tos) => class = tos,
                // The traffic class has eight bits.
                ControlMessageOwned::Ipv6TClass(bits) => class = bits as u8,
                ControlMessageOwned::Ipv4PacketInfo(info) if info.ipi_ifindex == LOOPBACK => {
                    loopback = Some(Ipv4Addr::from(info.ipi_addr.s_addr.to_ne_bytes()));
                }
                _ => {}
            }
        }
        let Some(source) = message.address.as_ref().and_then(plain) else {
            return Ok(None);
        };
        let length = message.bytes;
        let segment = segment.unwrap_or(length).max(1);
        Ok(Some(Received { length, segment, source, class, loopback }))
    }

    /// Sends datagrams to one destination.
    ///
    /// # Errors
    /// Returns the error of the last datagram that the kernel did not accept; `WouldBlock` if its
    /// buffer is full.
    pub fn send(&self, sending: Sending<'_>, to: SocketAddr) -> io::Result<()> {
        self.send_all(sending, to, None)
    }

    /// Like [`Self::send`], with one more field of the IP header.
    pub fn send_with(&self, sending: Sending<'_>, to: SocketAddr, extra: Extra) -> io::Result<()> {
        match extra {
            Extra::Source(source) => {
                let source = libc::in_addr { s_addr: u32::from_ne_bytes(source.octets()) };
                let info =
                    libc::in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: source, ipi_addr: source };
                self.send_all(sending, to, Some(ControlMessage::Ipv4PacketInfo(&info)))
            }
            Extra::Hops(hops) => {
                let hops = i32::from(hops);
                let limit = match to {
                    SocketAddr::V4(_) => ControlMessage::Ipv4Ttl(&hops),
                    SocketAddr::V6(_) => ControlMessage::Ipv6HopLimit(&hops),
                };
                self.send_all(sending, to, Some(limit))
            }
        }
    }

    fn send_all(
        &self,
        sending: Sending<'_>,
        to: SocketAddr,
        extra: Option<ControlMessage<'_>>,
    ) -> io::Result<()> {
        let Sending { bytes, segment, class } = sending;
        let wide = i32::from(class);
        let class = match to {
            _ if class == 0 => None,
            SocketAddr::V4(_) => Some(ControlMessage::Ipv4Tos(&class)),
            SocketAddr::V6(_) => Some(ControlMessage::Ipv6TClass(&wide)),
        };
        let (to, fields) = (self.address(to), Vec::from_iter(class.into_iter().chain(extra)));
        if bytes.len() <= segment {
            return Ok(self.call(bytes, &fields, &to)?);
        }
        if self.segments.load(Ordering::Relaxed) {
            let size = u16::try_from(segment).map_err(|_| Errno::EMSGSIZE)?;
            let cut = [ControlMessage::UdpGsoSegments(&size)];
            let result = self.call(bytes, &[&cut[..], &fields].concat(), &to);
            match result {
                // The device does not compute checksums: see udp(7), UDP_SEGMENT.
                Err(Errno::EIO) => self.segments.store(false, Ordering::Relaxed),
                // A segment is larger than this path's MTU: each one is sent and fragmented alone.
                Err(Errno::EINVAL | Errno::EMSGSIZE) => {}
                result => return Ok(result?),
            }
        }
        if extra.is_some() {
            return Ok(bytes.chunks(segment).try_for_each(|one| self.call(one, &fields, &to))?);
        }
        self.send_each(bytes.chunks(segment), class.as_slice(), to)
    }

    fn call(
        &self,
        bytes: &[u8],
        control: &[ControlMessage<'_>],
        to: &SockaddrStorage,
    ) -> nix::Result<()> {
        let pieces = [IoSlice::new(bytes)];
        loop {
            let flags = MsgFlags::empty();
            match socket::sendmsg(self.fd.as_raw_fd(), &pieces, control, flags, Some(to)) {
                Err(Errno::EINTR) => {}
                result => return result.map(drop),
            }
        }
    }

    /// Sends datagrams that the kernel does not split: all of them in one call, if it accepts all.
    fn send_each<'a>(
        &self,
        datagrams: impl Iterator<Item = &'a [u8]>,
        control: &[ControlMessage<'_>],
        to: SockaddrStorage,
    ) -> io::Result<()> {
        let pieces: Vec<_> = datagrams.map(|datagram| [IoSlice::new(datagram)]).collect();
        let to = vec![Some(to); pieces.len()];
        let (mut rest, mut result) = (&pieces[..], Ok(()));
        while !rest.is_empty() {
            let room = (!control.is_empty()).then(|| nix::cmsg_space!(i32));
            let mut headers = MultiHeaders::preallocate(rest.len(), room);
            let flags = MsgFlags::empty();
            let fd = self.fd.as_raw_fd();
            match socket::sendmmsg(fd, &mut headers, rest, &to, control, flags) {
                Ok(sent) => rest = &rest[sent.count().max(1)..],
                Err(Errno::EINTR) => {}
                Err(Errno::EAGAIN) => return Err(Errno::EAGAIN.into()),
                // The error belongs to the first of them; the others may succeed.
                Err(errno) => (rest, result) = (&rest[1..], Err(errno.into())),
            }
        }
        result
    }

    /// Returns the address in the form that the kernel expects on this socket.
    fn address(&self, to: SocketAddr) -> SockaddrStorage {
        match (self.family, to) {
            (AddressFamily::Inet6, SocketAddr::V4(to)) => {
                let mapped = SocketAddrV6::new(to.ip().to_ipv6_mapped(), to.port(), 0, 0);
                SockaddrStorage::from(mapped)
            }
            (_, to) => SockaddrStorage::from(to),
        }
    }
}

impl AsFd for Udp {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// Returns the address with IPv4-mapped IPv6 addresses converted to IPv4.
fn plain(address: &SockaddrStorage) -> Option<SocketAddr> {
    if let Some(v4) = address.as_sockaddr_in() {
        return Some(SocketAddr::new(IpAddr::V4(v4.ip()), v4.port()));
    }
    let v6 = address.as_sockaddr_in6()?;
    Some(match v6.ip().to_ipv4_mapped() {
        Some(v4) => SocketAddr::new(v4.into(), v6.port()),
        None => SocketAddrV6::new(v6.ip(), v6.port(), 0, v6.scope_id()).into(),
    })
}
