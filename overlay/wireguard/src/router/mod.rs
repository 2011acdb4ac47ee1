//! The thread that connects the [`Mesh`] to its UDP socket and TLS streams.
//!
//! Reading order: this file has the loop, `wires` collects and sends packets, and [`stream`] is one
//! TLS stream.

pub mod stream;
mod wires;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;

use self::{
    stream::{Handover, Stream},
    wires::Wires,
};
use crate::{
    paths::{Hop, Mesh, Paths, PathsStatus, Refusal},
    sys::{Poller, Udp, Wake},
};

/// Tokens of the poller; those of streams are their numbers.
const WAKE: u64 = 0;
const SOCKET: u64 = 1;
/// Most receive calls on one source before the others get their turn: each returns up to 64 KB.
const BATCHES: usize = 8;

/// Carries the packets of the paths until it is dropped.
pub struct Router {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    state: Mutex<State>,
    /// Held while waiting for `state`, so that a busy thread cannot keep that to itself.
    turn: Mutex<()>,
    poller: Poller,
    wake: Wake,
    ended: AtomicBool,
}

struct State {
    mesh: Mesh,
    wires: Wires,
    port: u16,
    /// Why the port is not open.
    error: Option<String>,
    last_stream: u64,
    /// Time of the next tick.
    due: Instant,
}

impl Router {
    /// Starts the thread. A port that cannot be opened is no error: it is tried again.
    pub fn start(config: Paths) -> io::Result<Self> {
        let (now, port) = (Instant::now(), config.port);
        let stamp = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let wires = Wires::new(source(&config));
        let mesh = Mesh::new(config, now, stamp.as_nanos() as u64);
        let mut state = State { mesh, wires, port, error: None, last_stream: SOCKET, due: now };
        let (poller, wake) = (Poller::new()?, Wake::new()?);
        poller.watch(&wake, WAKE)?;
        state.open(&poller);
        let (state, turn, ended) = (Mutex::new(state), Mutex::default(), AtomicBool::default());
        let shared = Arc::new(Shared { state, turn, poller, wake, ended });
        let theirs = Arc::clone(&shared);
        let thread = thread::Builder::new().name("paths".to_owned()).spawn(move || theirs.run())?;
        Ok(Self { shared, thread: Some(thread) })
    }

    pub fn configure(&self, config: Paths) {
        self.shared.with(|state| {
            if state.port != config.port {
                (state.port, state.wires.socket) = (config.port, None);
                state.open(&self.shared.poller);
            }
            (state.due, state.wires.source) = (Instant::now(), source(&config));
            state.mesh.configure(config, state.due);
        });
        self.shared.wake.wake();
    }

    /// Takes over a TLS stream. One of an unknown node is closed at the next tick.
    pub fn adopt(&self, socket: TcpStream, handover: &Handover) -> io::Result<()> {
        let stream = Stream::new(socket, handover)?;
        self.shared.with(|state| {
            state.last_stream += 1;
            self.shared.poller.watch(&stream, state.last_stream)?;
            state.wires.streams.insert(state.last_stream, stream);
            state.due = Instant::now();
            state.mesh.add_stream(state.last_stream, handover.node, state.due);
            self.shared.wake.wake();
            Ok(())
        })
    }

    pub fn status(&self) -> PathsStatus {
        self.shared.with(|state| PathsStatus {
            error: state.error.clone(),
            ..state.mesh.status(Instant::now())
        })
    }
}

/// A relay with several addresses must answer from the one that it announces, or NAT drops that.
fn source(config: &Paths) -> Option<Ipv4Addr> {
    match config.addresses.first().filter(|_| config.relay_rate.is_some())? {
        IpAddr::V4(address) => Some(*address),
        IpAddr::V6(_) => None,
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        self.shared.ended.store(true, Ordering::Relaxed);
        self.shared.wake.wake();
        // Fails if the thread has panicked, and then nothing is left to stop.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Shared {
    fn with<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        let turn = self.turn.lock();
        let mut state = self.state.lock();
        drop(turn);
        work(&mut state)
    }

    fn run(&self) {
        let (mut ready, mut buffer, mut due) = (Vec::new(), vec![0; 65_536], Instant::now());
        while !self.ended.load(Ordering::Relaxed) {
            let wait = due.saturating_duration_since(Instant::now());
            if self.poller.wait(Some(wait), &mut ready).is_err() {
                return;
            }
            due = self.with(|state| {
                for token in &ready {
                    match *token {
                        WAKE => self.wake.take(),
                        SOCKET => state.receive(&mut buffer, &self.poller),
                        stream => state.read(stream, &mut buffer, &self.poller),
                    }
                }
                state.tick_if_due(&self.poller);
                state.due
            });
        }
    }
}

impl State {
    fn open(&mut self, poller: &Poller) {
        let opened = Udp::bind(self.port).and_then(|socket| {
            socket.report_loopback()?;
            poller.watch(&socket, SOCKET).map(|()| socket)
        });
        self.error = opened.as_ref().err().map(ToString::to_string);
        self.wires.socket = opened.ok();
    }

    fn tick_if_due(&mut self, poller: &Poller) {
        let now = Instant::now();
        if now < self.due {
            return;
        }
        self.due = now + self.mesh.pause();
        if self.wires.socket.is_none() {
            self.open(poller);
        }
        self.mesh.tick(now, &mut self.wires);
        self.flush(poller);
        self.wires.streams.retain(|id, _| self.mesh.has_stream(*id));
    }

    fn receive(&mut self, buffer: &mut [u8], poller: &Poller) {
        for _ in 0..BATCHES {
            let received = self.wires.socket.as_ref().map(|socket| socket.receive(buffer));
            let Some(Ok(Some(received))) = received else { break };
            let (now, source) = (Instant::now(), received.source);
            self.wires.set_class(received.class);
            for packet in buffer[..received.length].chunks(received.segment) {
                match (received.loopback, source.ip()) {
                    (Some(to), _) => {
                        self.mesh.take_local((source.port(), to), packet, now, &mut self.wires);
                    }
                    // An answer to a forged source would reach a program of this host.
                    (None, IpAddr::V4(ip)) if ip.is_loopback() => {
                        self.mesh.count_drops(Refusal::Stranger, 1);
                    }
                    (None, _) => self.mesh.take(Hop::Udp(source), packet, now, &mut self.wires),
                }
            }
        }
        self.wires.set_class(0);
        self.flush(poller);
    }

    fn read(&mut self, id: u64, buffer: &mut [u8], poller: &Poller) {
        for _ in 0..BATCHES {
            let Some(stream) = self.wires.streams.get_mut(&id) else { break };
            let now = Instant::now();
            match stream.read(buffer) {
                Ok(Some(frames)) => {
                    for packet in stream::packets(&frames) {
                        self.mesh.take(Hop::Stream(id), packet, now, &mut self.wires);
                    }
                }
                Ok(None) => break,
                Err(_) => {
                    self.wires.streams.remove(&id);
                    self.mesh.remove_stream(id, now);
                }
            }
        }
        // The stream may be ready because it has room again.
        self.wires.unsent.insert(id);
        self.flush(poller);
    }

    fn flush(&mut self, poller: &Poller) {
        for id in self.wires.flush(poller) {
            self.mesh.remove_stream(id, Instant::now());
        }
        let lost = std::mem::take(&mut self.wires.lost);
        if lost > 0 {
            self.mesh.count_drops(Refusal::Full, lost);
        }
    }
}
