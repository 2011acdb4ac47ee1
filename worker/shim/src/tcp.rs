//! A connection to a published port, and its counterpart in the container.

use std::io::{self, Write as _};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream};
use std::os::fd::{AsRawFd, OwnedFd};

use crate::epoll::{Epoll, READ, WRITE};
use crate::pipe::{Pipe, Pipes};
use crate::sys;

/// Chunks forwarded in one direction before others get their turn.
const CHUNKS: usize = 4;

struct ProxySocket {
    socket: TcpStream,
    /// Data from the other socket that is not written yet.
    pending: Option<Pipe>,
    /// The socket has reached its end of input.
    read_ended: bool,
    /// The socket was shut down for writing.
    write_ended: bool,
    interest: u32,
}

impl ProxySocket {
    fn new(socket: TcpStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        // Packets are forwarded as the sender has split them.
        socket.set_nodelay(true)?;
        Ok(Self { socket, pending: None, read_ended: false, write_ended: false, interest: 0 })
    }

    /// Writes pending data. Returns `false` if some is left.
    fn flush(&mut self, pipes: &mut Pipes) -> io::Result<bool> {
        while let Some(mut pipe) = self.pending.take() {
            let drained = pipe.drain(self.socket.as_raw_fd());
            match pipe.is_empty() {
                true => pipes.put(pipe),
                false => self.pending = Some(pipe),
            }
            match drained {
                Ok(()) => {}
                Err(error) if sys::is_retryable(&error) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Reads data from the other socket. Returns `false` if there is none now. Must be called while
    /// nothing is pending.
    fn take(&mut self, from: &mut ProxySocket, pipes: &mut Pipes) -> io::Result<bool> {
        let mut pipe = pipes.take()?;
        let filled = pipe.fill(from.socket.as_raw_fd());
        match pipe.is_empty() {
            true => pipes.put(pipe),
            false => self.pending = Some(pipe),
        }
        match filled {
            Ok(n) => from.read_ended = n == 0,
            Err(error) if sys::is_retryable(&error) => return Ok(false),
            Err(error) => return Err(error),
        }
        Ok(true)
    }
}

/// The client's socket and the one in the container, in this order.
pub struct Pair {
    ends: [ProxySocket; 2],
    connected: bool,
    /// Bytes to send before those of the client.
    header: Vec<u8>,
}

impl Pair {
    /// Starts a connection to `target`, with a PROXY protocol header if `announce` is set.
    pub fn new(client: TcpStream, target: SocketAddr, announce: bool) -> io::Result<Self> {
        let header = match announce {
            true => proxy_header(client.peer_addr()?, client.local_addr()?),
            false => Vec::new(),
        };
        let server = connect(target)?;
        Ok(Self {
            ends: [ProxySocket::new(client)?, ProxySocket::new(server)?],
            connected: false,
            header,
        })
    }

    /// Forwards available data. Returns `false` when both directions are closed.
    ///
    /// # Errors
    /// If a connection is lost. Both must then be closed.
    pub fn turn(&mut self, pipes: &mut Pipes) -> io::Result<bool> {
        self.forward(pipes).inspect_err(|error| {
            // The daemon aborts the connection to a task that is gone. The client must not take
            // that for the end of the data.
            if error.kind() == io::ErrorKind::ConnectionAborted {
                let _ = sys::reset_on_close(self.ends[0].socket.as_raw_fd());
            }
        })
    }

    fn forward(&mut self, pipes: &mut Pipes) -> io::Result<bool> {
        if !self.connected {
            match is_connected(&self.ends[1].socket)? {
                true => self.connected = true,
                false => return Ok(true),
            }
            // The buffer of a new connection has room for it.
            self.ends[1].socket.write_all(&self.header)?;
        }
        let [a, b] = &mut self.ends;
        carry(a, b, pipes)?;
        carry(b, a, pipes)?;
        Ok(!(a.write_ended && b.write_ended))
    }

    /// Waits for the next useful events. The sockets' tokens are `token` and the next number.
    pub fn wait(&mut self, epoll: &Epoll, token: u64) -> io::Result<()> {
        let [a, b] = &self.ends;
        let wanted = if self.connected { [interest(a, b), interest(b, a)] } else { [0, WRITE] };
        for (side, (end, wanted)) in self.ends.iter_mut().zip(wanted).enumerate() {
            epoll.change(end.socket.as_raw_fd(), token + side as u64, end.interest, wanted)?;
            end.interest = wanted;
        }
        Ok(())
    }
}

/// Returns the header of the PROXY protocol, version 2, for a TCP connection (section 2.2 of its
/// specification).
fn proxy_header(client: SocketAddr, server: SocketAddr) -> Vec<u8> {
    /// The signature, version 2, and the command PROXY.
    const START: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21";
    let mut header = START.to_vec();
    // Family and protocol, and the length of the rest.
    header.extend_from_slice(if client.is_ipv4() { &[0x11, 0, 12] } else { &[0x21, 0, 36] });
    for address in [client.ip(), server.ip()] {
        match address {
            IpAddr::V4(address) => header.extend(address.octets()),
            IpAddr::V6(address) => header.extend(address.octets()),
        }
    }
    header.extend(client.port().to_be_bytes());
    header.extend(server.port().to_be_bytes());
    header
}

/// Returns the events that a socket needs to wait for. A closed socket is always ready, so it waits
/// only while it has work.
fn interest(own: &ProxySocket, other: &ProxySocket) -> u32 {
    let reading = !own.read_ended && other.pending.is_none();
    let read = if reading { READ } else { 0 };
    if own.pending.is_none() { read } else { read | WRITE }
}

fn carry(from: &mut ProxySocket, to: &mut ProxySocket, pipes: &mut Pipes) -> io::Result<()> {
    for _ in 0..CHUNKS {
        if !to.flush(pipes)? || from.read_ended || !to.take(from, pipes)? {
            break;
        }
    }
    if to.flush(pipes)? && from.read_ended && !to.write_ended {
        to.socket.shutdown(Shutdown::Write)?;
        to.write_ended = true;
    }
    Ok(())
}

/// Whether a pending connection is established.
fn is_connected(socket: &TcpStream) -> io::Result<bool> {
    if let Some(error) = socket.take_error()? {
        return Err(error);
    }
    match socket.peer_addr() {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(false),
        Err(error) => Err(error),
    }
}

fn connect(target: SocketAddr) -> io::Result<TcpStream> {
    let family = if target.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    let kind = libc::SOCK_STREAM | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
    // SAFETY: socket takes plain values.
    let socket: OwnedFd = sys::owned(unsafe { libc::socket(family, kind, 0) })?;
    // SAFETY: all-zero bytes are a valid address, and `length` says how many of them the kernel
    // may read.
    let done = unsafe {
        let mut address: libc::sockaddr_in6 = std::mem::zeroed();
        let length = match target {
            SocketAddr::V4(target) => {
                let own: &mut libc::sockaddr_in = &mut *(&raw mut address).cast();
                own.sin_family = libc::AF_INET as libc::sa_family_t;
                own.sin_port = target.port().to_be();
                own.sin_addr.s_addr = u32::from_ne_bytes(target.ip().octets());
                size_of::<libc::sockaddr_in>()
            }
            SocketAddr::V6(target) => {
                address.sin6_family = libc::AF_INET6 as libc::sa_family_t;
                address.sin6_port = target.port().to_be();
                address.sin6_addr.s6_addr = target.ip().octets();
                address.sin6_scope_id = target.scope_id();
                size_of::<libc::sockaddr_in6>()
            }
        };
        let address = (&raw const address).cast();
        sys::check(libc::connect(socket.as_raw_fd(), address, length as libc::socklen_t))
    };
    match done {
        Ok(_) => {}
        Err(error) if error.raw_os_error() == Some(libc::EINPROGRESS) => {}
        Err(error) => return Err(error),
    }
    Ok(socket.into())
}
