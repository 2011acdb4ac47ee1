//! Published ports of the container.
//!
//! The sockets belong to the host: the daemon has bound them and passed them to the shim, so that
//! the ports stay reserved while no daemon runs. Traffic that the kernel does not forward into the
//! container (connections of the host to its own loopback address) arrives here and is forwarded:
//! TCP as a pair of connections, UDP by sender. An SCTP port is only reserved. The other side is in
//! the container's network namespace, which is also the shim's.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::time::Duration;

use crate::epoll::{Epoll, READ};
use crate::pipe::Pipes;
use crate::tcp::Pair;
use crate::udp::Flows;

/// Maximum number of connections; further ones wait to be accepted.
const MAX_PAIRS: usize = 1024;
/// Connections accepted on one port before others get their turn.
const ACCEPTS: usize = 16;
/// Ports in one response, which must fit into a socket's buffer.
const PAGE: usize = 128;

/// Last word of a port whose connections begin with a PROXY protocol header.
const HEADER: &str = " header";

/// `tcp`, `udp` or `sctp`, and the address on the host.
type Key = (String, SocketAddr);

enum Socket {
    Tcp(TcpListener),
    Udp(UdpSocket),
    /// Reserves the port.
    Kept(#[expect(dead_code, reason = "only kept open")] OwnedFd),
}

struct Port {
    token: u64,
    target: SocketAddr,
    header: bool,
    socket: Socket,
}

pub struct Proxy {
    ports: BTreeMap<Key, Port>,
    keys: BTreeMap<u64, Key>,
    pairs: BTreeMap<u64, Pair>,
    pipes: Pipes,
    flows: Flows,
    /// TCP ports that accept connections.
    listening: Epoll,
    /// All other sockets.
    moving: Epoll,
    next: u64,
}

impl Proxy {
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            ports: BTreeMap::new(),
            keys: BTreeMap::new(),
            pairs: BTreeMap::new(),
            pipes: Pipes::default(),
            flows: Flows::default(),
            listening: Epoll::new()?,
            moving: Epoll::new()?,
            next: 0,
        })
    }

    /// Returns the descriptors to poll; -1 disables one.
    pub fn polled(&self) -> [RawFd; 2] {
        let full = self.pairs.len() >= MAX_PAIRS;
        [if full { -1 } else { self.listening.raw() }, self.moving.raw()]
    }

    pub fn timeout(&self) -> Option<Duration> {
        self.flows.timeout()
    }

    /// Publishes a port `tcp LISTEN TARGET` with its socket, or changes the target of a published
    /// port without one.
    pub fn publish(&mut self, words: &str, socket: Option<OwnedFd>) -> io::Result<()> {
        let (key, target) = parse(words).ok_or(io::ErrorKind::InvalidInput)?;
        let header = words.ends_with(HEADER);
        let Some(socket) = socket else {
            let port = self.ports.get_mut(&key).ok_or(io::ErrorKind::NotFound)?;
            port.target = target;
            port.header = header;
            return Ok(());
        };
        self.close(&key);
        let token = new_token(&mut self.next);
        let raw = socket.as_raw_fd();
        let socket = match key.0.as_str() {
            "tcp" => {
                self.listening.change(raw, token, 0, READ)?;
                Socket::Tcp(socket.into())
            }
            "udp" => {
                let socket = UdpSocket::from(socket);
                crate::asked::report_address(&socket)?;
                self.moving.change(raw, token, 0, READ)?;
                Socket::Udp(socket)
            }
            _ => Socket::Kept(socket),
        };
        self.keys.insert(token, key.clone());
        self.ports.insert(key, Port { token, target, header, socket });
        Ok(())
    }

    /// Closes a port, if it is published. Existing connections are kept.
    pub fn unpublish(&mut self, words: &str) {
        if let Some((key, _)) = parse(words) {
            self.close(&key);
        }
    }

    fn close(&mut self, key: &Key) {
        if let Some(port) = self.ports.remove(key) {
            self.keys.remove(&port.token);
            self.flows.close(port.token);
        }
    }

    /// Returns some ports from this index on, in the format of `publish`.
    pub fn page(&self, from: usize) -> Vec<String> {
        let ports = self.ports.iter().skip(from).take(PAGE);
        let words = |((kind, listen), port): (&Key, &Port)| {
            format!("{kind} {listen} {}{}", port.target, if port.header { HEADER } else { "" })
        };
        ports.map(words).collect()
    }

    pub fn accept(&mut self) {
        for token in self.listening.ready() {
            let Some(port) = self.keys.get(&token).and_then(|key| self.ports.get(key)) else {
                continue;
            };
            let Socket::Tcp(listener) = &port.socket else { continue };
            for _ in 0..ACCEPTS {
                if self.pairs.len() >= MAX_PAIRS {
                    return;
                }
                let Ok((client, _)) = listener.accept() else { break };
                // The client is closed if the target cannot be reached.
                let Ok(pair) = Pair::new(client, port.target, port.header) else { continue };
                let token = new_token(&mut self.next);
                self.pairs.insert(token, pair);
                forward(&mut self.pairs, &mut self.pipes, &self.moving, token);
            }
        }
    }

    /// Forwards data on ready sockets.
    pub fn turn(&mut self) {
        for token in self.moving.ready() {
            // An odd token belongs to the second socket of a connection.
            let pair = token & !1;
            if self.pairs.contains_key(&pair) {
                forward(&mut self.pairs, &mut self.pipes, &self.moving, pair);
                continue;
            }
            let port = self.flows.port(token).unwrap_or(token);
            let Some(known) = self.keys.get(&port).and_then(|key| self.ports.get(key)) else {
                continue;
            };
            let Socket::Udp(host) = &known.socket else { continue };
            if port == token {
                let next = || new_token(&mut self.next);
                self.flows.inward(&self.moving, port, host, known.target, next);
            } else {
                self.flows.outward(token, host);
            }
        }
    }

    /// Removes idle UDP senders. Does nothing until the next interval.
    pub fn sweep(&mut self) {
        self.flows.sweep();
    }
}

/// Returns a new token. Tokens are even, which leaves the next number for a connection's second
/// socket, and are never reused, so late events are ignored.
fn new_token(next: &mut u64) -> u64 {
    *next += 2;
    *next
}

fn forward(pairs: &mut BTreeMap<u64, Pair>, pipes: &mut Pipes, epoll: &Epoll, token: u64) {
    let Some(pair) = pairs.get_mut(&token) else { return };
    let going = pair.turn(pipes).unwrap_or(false) && pair.wait(epoll, token).is_ok();
    if !going {
        pairs.remove(&token);
    }
}

fn parse(words: &str) -> Option<(Key, SocketAddr)> {
    let mut words = words.split(' ');
    let kind = words.next()?.to_owned();
    let listen = words.next()?.parse().ok()?;
    Some(((kind, listen), words.next()?.parse().ok()?))
}
