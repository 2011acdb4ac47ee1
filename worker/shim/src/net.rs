//! The container's network namespace, with its two DNS sockets.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV4, TcpListener, UdpSocket};
use std::os::fd::AsRawFd;

use crate::sys::{check, owned};

/// Docker's address for DNS in a container.
const DNS_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// Attempts to find a port that is free for both UDP and TCP. In a new namespace the first one
/// succeeds.
const PORT_DRAWS: usize = 16;

/// UDP and TCP sockets on the same port of 127.0.0.11, bound while the shim lives: queries wait in
/// them while no daemon runs.
pub struct Dns {
    pub udp: UdpSocket,
    pub tcp: TcpListener,
    pub port: u16,
}

/// Prefix of a namespace path that is held only for its DNS sockets.
const HOLD: &str = "hold:";
/// The same for a router, whose guest sends queries to its addresses and the standard port.
const ROUTER: &str = "router:";

/// Enters the requested namespace: `own` (a new one), `host`, the path of an existing one, or
/// `hold:` and the path of an external one. DNS sockets are created in new and in held namespaces;
/// the others already have a DNS server.
pub fn enter(net: &str) -> io::Result<Option<Dns>> {
    match net {
        "host" => Ok(None),
        "own" => {
            // SAFETY: unshare takes a plain flag; this process has one thread.
            check(unsafe { libc::unshare(libc::CLONE_NEWNET) })?;
            loopback_up()?;
            dns().map(Some)
        }
        held if held.starts_with(HOLD) => {
            join(&held[HOLD.len()..])?;
            // Addresses of lo can be bound only while lo is up.
            loopback_up()?;
            dns().map(Some)
        }
        router if router.starts_with(ROUTER) => {
            join(&router[ROUTER.len()..])?;
            let both = guest_dns(Ipv6Addr::UNSPECIFIED.into());
            both.or_else(|_| guest_dns(Ipv4Addr::UNSPECIFIED.into())).map(Some)
        }
        path => join(path).map(|()| None),
    }
}

fn join(path: &str) -> io::Result<()> {
    let file = std::fs::File::open(path)?;
    // SAFETY: setns takes a descriptor we own and a plain flag.
    check(unsafe { libc::setns(file.as_raw_fd(), libc::CLONE_NEWNET) }).map(drop)
}

/// Enables lo, which gets its addresses from the kernel.
fn loopback_up() -> io::Result<()> {
    // SAFETY: socket takes plain values.
    let socket =
        owned(unsafe { libc::socket(libc::AF_INET, libc::SOCK_DGRAM | libc::SOCK_CLOEXEC, 0) })?;
    // SAFETY: all-zero bytes are a valid ifreq.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(b"lo") {
        *to = *from as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = libc::IFF_UP as libc::c_short;
    // SAFETY: SIOCSIFFLAGS reads one ifreq, which outlives the call.
    check(unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS as _, &request) })?;
    Ok(())
}

fn guest_dns(address: IpAddr) -> io::Result<Dns> {
    let port = 53;
    let (udp, tcp) = (UdpSocket::bind((address, port))?, TcpListener::bind((address, port))?);
    Ok(Dns { udp, tcp, port })
}

fn dns() -> io::Result<Dns> {
    let mut last = io::Error::from(io::ErrorKind::AddrInUse);
    for _ in 0..PORT_DRAWS {
        let udp = UdpSocket::bind(SocketAddrV4::new(DNS_ADDRESS, 0))?;
        let port = udp.local_addr()?.port();
        match TcpListener::bind(SocketAddrV4::new(DNS_ADDRESS, port)) {
            Ok(tcp) => {
                udp.set_nonblocking(true)?;
                tcp.set_nonblocking(true)?;
                return Ok(Dns { udp, tcp, port });
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}
