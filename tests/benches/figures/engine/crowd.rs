//! Many simulated nodes in this process. Each has only a socket, a key and the WireGuard library
//! that Weft also uses. They are in the network namespace of one host and share one address, with a
//! port each.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    os::fd::AsFd as _,
    time::{Duration, Instant},
};

use boringtun::{
    noise::{Tunn, TunnResult},
    x25519::{PublicKey, StaticSecret},
};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use weft_tests::inside;

use super::node::key;

/// Port of node 0; node N has this port plus N.
const PORT: u16 = 20000;
/// Interval of WireGuard's timers, of which the shortest is 5 s.
const TIMERS: Duration = Duration::from_millis(250);
/// Maximum packet size in bytes.
const LARGEST: usize = 2048;
/// Types of WireGuard messages: the response to a handshake initiation, and data.
const RESPONSE: u8 = 2;
const DATA: u8 = 4;

/// Number of the measured node; the simulated nodes have the following ones.
pub const ENGINE: u16 = 1;

/// The simulated nodes.
pub struct Crowd(Vec<Peer>);

struct Peer {
    socket: UdpSocket,
    tunnel: Tunn,
    /// Whether the node has a session since its last handshake initiation. The measured process may
    /// have initiated it for a broadcast of its container; the library may then ignore the response
    /// to its own initiation.
    has_session: bool,
    /// Whether a packet has arrived since the last [`Crowd::reset_received`].
    received: bool,
}

impl Crowd {
    /// Creates nodes with the address `own` in the network namespace of process `pid`.
    pub fn new(count: u16, pid: u32, own: Ipv4Addr, engine: SocketAddr) -> Self {
        let sockets = inside(pid, move || {
            let sockets = (1..=count).map(|at| socket(own, PORT + ENGINE + at, engine));
            sockets.collect::<io::Result<Vec<_>>>()
        });
        let sockets = sockets.expect("the ports are free");
        let peer = |(socket, number)| Peer {
            socket,
            tunnel: tunnel(number),
            has_session: false,
            received: false,
        };
        Self(sockets.into_iter().zip(ENGINE + 1..).map(peer).collect())
    }

    /// Initiates a handshake from all nodes at once, and returns the time until all have a session.
    ///
    /// # Errors
    /// The number of missing nodes, after `limit`.
    pub fn shake_hands(&mut self, limit: Duration) -> Result<Duration, String> {
        let packets: Vec<Vec<u8>> = self.0.iter_mut().map(Peer::begin).collect();
        let clock = Instant::now();
        for (peer, packet) in self.0.iter().zip(packets) {
            peer.send(&packet);
        }
        self.serve(limit, |peer| peer.has_session).map(|at| at - clock)
    }

    /// Resets the record of received packets.
    pub fn reset_received(&mut self) {
        self.0.iter_mut().for_each(|peer| peer.received = false);
    }

    /// Waits until all nodes have received a packet, and returns that time.
    ///
    /// # Errors
    /// The number of missing nodes, after `limit`.
    pub fn wait_received(&mut self, limit: Duration) -> Result<Instant, String> {
        self.serve(limit, |peer| peer.received)
    }

    /// Keeps the sessions alive for some time without sending data.
    pub fn idle(&mut self, time: Duration) {
        let _ = self.serve(time, |_| false);
    }

    /// Processes packets and timers until all nodes satisfy `wanted`.
    fn serve(
        &mut self,
        limit: Duration,
        wanted: impl Fn(&Peer) -> bool,
    ) -> Result<Instant, String> {
        let until = Instant::now() + limit;
        let mut timers = Instant::now();
        while !self.0.iter().all(&wanted) {
            if Instant::now() > until {
                let missing = self.0.iter().filter(|peer| !wanted(peer)).count();
                return Err(format!("{missing} of {} are missing after {limit:?}", self.0.len()));
            }
            self.wait();
            self.0.iter_mut().for_each(Peer::receive);
            if timers.elapsed() >= TIMERS {
                timers = Instant::now();
                self.0.iter_mut().for_each(Peer::tick);
            }
        }
        Ok(Instant::now())
    }

    /// Waits for a packet or the next timer.
    fn wait(&self) {
        let sockets = self.0.iter().map(|peer| peer.socket.as_fd());
        let mut fds: Vec<_> = sockets.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        let timeout = PollTimeout::try_from(TIMERS).expect("the interval is in range");
        poll(&mut fds, timeout).expect("poll works on sockets");
    }
}

impl Peer {
    /// Returns a handshake initiation, even if there is a session.
    fn begin(&mut self) -> Vec<u8> {
        // Packets of a killed process belong to no session.
        self.receive();
        self.has_session = false;
        let mut buffer = [0; LARGEST];
        match self.tunnel.format_handshake_initiation(&mut buffer, true) {
            TunnResult::WriteToNetwork(packet) => packet.to_vec(),
            other => panic!("no handshake initiation: {other:?}"),
        }
    }

    /// Processes all received packets.
    fn receive(&mut self) {
        let (mut packet, mut buffer) = ([0; LARGEST], [0; LARGEST]);
        // The socket also reports the error of the last sent packet, which WireGuard treats as a
        // loss.
        while let Ok(length) = self.socket.recv(&mut packet) {
            let mut result = self.tunnel.decapsulate(None, &packet[..length], &mut buffer);
            let good = !matches!(result, TunnResult::Err(_));
            self.has_session |= good && matches!(packet[0], RESPONSE | DATA);
            while let TunnResult::WriteToNetwork(answer) = result {
                let _ = self.socket.send(answer);
                result = self.tunnel.decapsulate(None, &[], &mut buffer);
            }
            self.received |= matches!(result, TunnResult::WriteToTunnelV4(..));
        }
    }

    fn tick(&mut self) {
        let mut buffer = [0; LARGEST];
        if let TunnResult::WriteToNetwork(packet) = self.tunnel.update_timers(&mut buffer) {
            let _ = self.socket.send(packet);
        }
    }

    fn send(&self, packet: &[u8]) {
        // WireGuard treats an error as a loss: the other side may not listen yet.
        let _ = self.socket.send(packet);
    }
}

/// Returns the UDP port of a simulated node.
pub fn port(number: u16) -> u16 {
    PORT + number
}

fn tunnel(number: u16) -> Tunn {
    let secret = StaticSecret::from(key(number).0);
    let engine = PublicKey::from(key(ENGINE).public().0);
    Tunn::new(secret, engine, None, None, u32::from(number), None)
}

fn socket(own: Ipv4Addr, port: u16, engine: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((own, port))?;
    socket.connect(engine)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}
