//! UDP datagrams to published ports. Responses are sent back to each sender while it is active.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use crate::asked::{self, Ends};
use crate::epoll::{Epoll, READ};

/// Maximum number of senders for all ports together; a new one replaces the one that was idle
/// longest.
const MAX_FLOWS: usize = 1024;
/// How long an idle sender is kept (Docker's).
const IDLE: Duration = Duration::from_secs(90);
/// Interval at which idle senders are removed.
const SWEEP: Duration = Duration::from_secs(10);
/// Datagrams forwarded before others get their turn.
const DATAGRAMS: usize = 64;
const MAX_DATAGRAM: usize = 64 << 10;

/// A sender to a port.
struct Flow {
    port: u64,
    ends: Ends,
    /// Connected to the target in the container.
    socket: UdpSocket,
    last: Instant,
}

/// All senders, by token.
#[derive(Default)]
pub struct Flows {
    all: BTreeMap<u64, Flow>,
    tokens: BTreeMap<(u64, Ends), u64>,
    swept: Option<Instant>,
}

impl Flows {
    /// Returns the time until idle senders are removed.
    pub fn timeout(&self) -> Option<Duration> {
        (!self.all.is_empty()).then_some(SWEEP)
    }

    pub fn sweep(&mut self) {
        let now = Instant::now();
        if self.swept.is_some_and(|swept| now - swept < SWEEP) {
            return;
        }
        self.swept = Some(now);
        self.forget(|flow| now - flow.last > IDLE);
    }

    /// Removes the senders to a closed port.
    pub fn close(&mut self, port: u64) {
        self.forget(|flow| flow.port == port);
    }

    fn forget(&mut self, gone: impl Fn(&Flow) -> bool) {
        let tokens = &mut self.tokens;
        self.all.retain(|_, flow| {
            let gone = gone(flow);
            if gone {
                tokens.remove(&(flow.port, flow.ends));
            }
            !gone
        });
    }

    /// Forwards datagrams to a port. `next` returns a new token.
    pub fn inward(
        &mut self,
        epoll: &Epoll,
        port: u64,
        host: &UdpSocket,
        target: SocketAddr,
        mut next: impl FnMut() -> u64,
    ) {
        let mut buffer = vec![0u8; MAX_DATAGRAM];
        for _ in 0..DATAGRAMS {
            // The error belongs to an earlier response that was rejected.
            let Ok((n, ends)) = asked::receive(host, &mut buffer) else { return };
            let token = match self.tokens.get(&(port, ends)) {
                Some(token) => *token,
                None => match self.open(epoll, port, ends, target, next()) {
                    Ok(token) => token,
                    Err(_) => continue,
                },
            };
            if let Some(flow) = self.all.get_mut(&token) {
                flow.last = Instant::now();
                // Like on any network, datagrams may be lost.
                let _ = flow.socket.send(&buffer[..n]);
            }
        }
    }

    fn open(
        &mut self,
        epoll: &Epoll,
        port: u64,
        ends: Ends,
        target: SocketAddr,
        token: u64,
    ) -> io::Result<u64> {
        if self.all.len() >= MAX_FLOWS
            && let Some(oldest) = self.all.values().map(|flow| flow.last).min()
        {
            self.forget(|flow| flow.last == oldest);
        }
        let any: SocketAddr = match target {
            SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
            SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
        };
        let socket = UdpSocket::bind(any)?;
        socket.connect(target)?;
        socket.set_nonblocking(true)?;
        epoll.change(socket.as_raw_fd(), token, 0, READ)?;
        self.all.insert(token, Flow { port, ends, socket, last: Instant::now() });
        self.tokens.insert((port, ends), token);
        Ok(token)
    }

    pub fn port(&self, token: u64) -> Option<u64> {
        self.all.get(&token).map(|flow| flow.port)
    }

    /// Forwards responses of the container to the sender.
    pub fn outward(&mut self, token: u64, host: &UdpSocket) {
        let Some(flow) = self.all.get_mut(&token) else { return };
        let mut buffer = vec![0u8; MAX_DATAGRAM];
        for _ in 0..DATAGRAMS {
            // The kernel reports once that the target does not listen.
            let Ok(n) = flow.socket.recv(&mut buffer) else { return };
            flow.last = Instant::now();
            let _ = asked::answer(host, &buffer[..n], flow.ends);
        }
    }
}
