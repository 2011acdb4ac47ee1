//! One lane: a thread with a UDP socket for each identity of this node, and one queue of each TAP
//! device. It owns all of its state, so the packet path takes no locks.
//!
//! Reading order: this file has the loop, `send` is the path from a TAP device to a node, `receive`
//! the opposite one, and `handshake` manages sessions. `link` is the WireGuard state of a pair of
//! keys, `links` finds it, and `direct` probes the path of one that has a `detour`.

pub mod counters;
mod detour;
mod direct;
mod handshake;
pub mod initiations;
pub mod link;
mod links;
pub mod order;
mod outbox;
mod receive;
mod retry;
mod send;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    time::{Duration, Instant},
};

pub use counters::{Counters, youngest};
pub use order::{Handle, Order, Report, Setup};

use self::{
    initiations::Queue,
    link::Link,
    links::{LinkContext, Links},
    outbox::Outbox,
    receive::Arena,
};
use crate::{
    Reason,
    packet::{Coalescer, Merging},
    sys::{Poller, Sending, Tap, Wake},
    tables::Tables,
};

/// Interval of session maintenance: handshakes are repeated, keepalives sent, old keys removed.
const TICK: Duration = Duration::from_millis(250);
/// Most that is added to a tick, so that nodes that started together do not stay synchronised.
const JITTER_MS: u64 = 25;
/// Most orders that are handled before packets are processed again: a handshake takes 0.2 ms.
const ORDERS: usize = 8;
/// Longest frame of a TAP device: a packet of 64 KB, its Ethernet header, and the virtio-net
/// header.
const FRAME: usize = 65_536 + 64;

/// A network's TAP queue on this lane.
struct Port {
    name: String,
    tap: Result<Tap, String>,
    coalescer: Coalescer,
}

/// A lane, which runs on its own thread.
pub struct Lane {
    number: usize,
    initiations: Arc<Queue>,
    orders: mpsc::Receiver<Order>,
    wake: Arc<Wake>,
    waiting: Arc<AtomicUsize>,
    poller: Poller,
    setup: Setup,
    links: Links,
    ports: BTreeMap<u32, Port>,
    outbox: Outbox,
    arena: Arena,
    frame: Vec<u8>,
    packet: Vec<u8>,
    counters: Counters,
    recoveries: BTreeMap<u64, Instant>,
    ticked: Instant,
    ended: bool,
}

/// Source that the poller reports as ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ready {
    Wake,
    Socket(u16),
    Tap(u32),
}

impl Ready {
    const SOCKET: u64 = 1 << 32;
    const TAP: u64 = 2 << 32;

    fn token(self) -> u64 {
        match self {
            Self::Wake => 0,
            Self::Socket(port) => Self::SOCKET | u64::from(port),
            Self::Tap(vni) => Self::TAP | u64::from(vni),
        }
    }

    fn of(token: u64) -> Self {
        let low = token as u32;
        match token & !u64::from(u32::MAX) {
            Self::SOCKET => Self::Socket(low as u16),
            Self::TAP => Self::Tap(low),
            _ => Self::Wake,
        }
    }
}

impl Lane {
    /// Creates a lane, which does nothing until it is configured.
    pub fn new(number: usize, initiations: Arc<Queue>) -> io::Result<(Self, Handle)> {
        let (sender, orders) = mpsc::channel();
        let wake = Arc::new(Wake::new()?);
        let poller = Poller::new()?;
        poller.watch(&*wake, Ready::Wake.token())?;
        let waiting = Arc::new(AtomicUsize::new(0));
        let handle =
            Handle { orders: sender, wake: Arc::clone(&wake), waiting: Arc::clone(&waiting) };
        let setup = Setup {
            tables: Arc::default(),
            sockets: BTreeMap::new(),
            limiters: BTreeMap::new(),
            lanes: Vec::new(),
        };
        let lane = Self {
            number,
            initiations,
            orders,
            wake,
            waiting,
            poller,
            setup,
            links: Links::default(),
            ports: BTreeMap::new(),
            outbox: Outbox::new(),
            arena: Arena::new(),
            frame: vec![0; FRAME],
            packet: vec![0; FRAME],
            counters: Counters::default(),
            recoveries: BTreeMap::new(),
            ticked: Instant::now(),
            ended: false,
        };
        Ok((lane, handle))
    }

    /// Carries packets until it is told to stop.
    ///
    /// # Errors
    /// Fails if the kernel cannot report which sources are ready; there is no recovery from that.
    pub fn run(mut self) -> io::Result<()> {
        let mut ready = Vec::new();
        while !self.ended {
            self.poller.wait(self.until_tick(), &mut ready)?;
            self.tick_if_due();
            for token in &ready {
                match Ready::of(*token) {
                    Ready::Wake => self.handle_orders(),
                    // Data that is left makes the socket ready again.
                    Ready::Socket(port) => _ = self.receive(port),
                    Ready::Tap(vni) => self.send_from(vni),
                }
            }
            self.flush();
        }
        Ok(())
    }

    /// Returns the time until the next tick. None is needed without sessions, early handshakes and
    /// missing devices.
    fn until_tick(&self) -> Option<Duration> {
        let nodes = &self.setup.tables.config.nodes;
        let idle = self.links.is_empty()
            && self.ports.values().all(|port| port.tap.is_ok())
            && nodes.values().all(|node| node.keepalive.is_none());
        (!idle).then(|| TICK.saturating_sub(self.ticked.elapsed()))
    }

    fn tick_if_due(&mut self) {
        let now = Instant::now();
        if now.duration_since(self.ticked) < TICK {
            return;
        }
        self.ticked = now + Duration::from_millis(rand::random_range(0..JITTER_MS));
        self.tick(now);
        self.open_missing();
    }

    /// Handles all queued orders, and sends the resulting packets.
    pub fn step(&mut self) {
        self.handle_orders();
        self.flush();
    }

    pub fn counters(&mut self) -> Counters {
        self.report().counters
    }

    fn handle_orders(&mut self) {
        self.wake.take();
        for _ in 0..ORDERS {
            let Ok(order) = self.orders.try_recv() else { return };
            match order {
                Order::Configure(setup) => self.configure(*setup),
                Order::Initiation(initiation, pair) => {
                    self.waiting.fetch_sub(1, Ordering::Relaxed);
                    self.answer(&initiation, pair);
                }
                Order::Frame { vni, node, bytes } => {
                    self.waiting.fetch_sub(1, Ordering::Relaxed);
                    self.send_to(node, vni, &bytes);
                }
                Order::Report(to) => {
                    // The receiver may be gone.
                    let _ = to.send(self.report());
                }
                Order::Stop => self.ended = true,
            }
        }
        // More orders may be queued, but packets come first.
        self.wake.wake();
    }

    fn configure(&mut self, setup: Setup) {
        self.flush();
        // Packets for keys that are about to be removed may still wait at any port.
        if self.setup.tables.forgets_keys(&setup.tables) {
            let ports: Vec<u16> = self.setup.sockets.keys().copied().collect();
            ports.into_iter().for_each(|port| self.drain(port));
        }
        for (port, socket) in &self.setup.sockets {
            if !setup.sockets.get(port).is_some_and(|kept| Arc::ptr_eq(kept, socket)) {
                self.poller.forget(&**socket);
            }
        }
        for (port, socket) in &setup.sockets {
            if !self.setup.sockets.get(port).is_some_and(|had| Arc::ptr_eq(had, socket)) {
                // A socket that cannot be watched receives nothing: its handshakes fail, which the
                // status shows.
                let _ = self.poller.watch(&**socket, Ready::Socket(*port).token());
            }
        }
        self.setup = setup;
        let networks = &self.setup.tables.config.networks;
        self.ports.retain(|vni, port| {
            networks.get(vni).is_some_and(|network| network.device == port.name)
        });
        for (vni, network) in networks {
            self.ports.entry(*vni).or_insert_with(|| Port {
                name: network.device.clone(),
                tap: Err("not opened yet".to_owned()),
                coalescer: Coalescer::default(),
            });
        }
        self.open_missing();
        let link_context = link_context(&self.setup, self.number);
        self.links.follow(&link_context);
        let nodes = &self.setup.tables.config.nodes;
        self.counters.keep(|node| nodes.contains_key(&node));
        self.recoveries.retain(|node, _| nodes.contains_key(node));
        self.initiate_new_keys();
    }

    fn open_missing(&mut self) {
        for (vni, port) in self.ports.iter_mut().filter(|(_, port)| port.tap.is_err()) {
            port.tap = Tap::open(&port.name).map_err(|error| error.to_string());
            let Ok(tap) = &port.tap else { continue };
            let merging = if tap.segments_udp() { Merging::TcpAndUdp } else { Merging::Tcp };
            port.coalescer = Coalescer::new(merging);
            if let Err(error) = self.poller.watch(tap, Ready::Tap(*vni).token()) {
                port.tap = Err(error.to_string());
            }
        }
    }

    /// Closes a device that was removed; it is opened again when it is back.
    fn close_device(&mut self, vni: u32, error: &io::Error) {
        if let Some(port) = self.ports.get_mut(&vni) {
            port.tap = Err(error.to_string());
        }
    }

    /// Sends the packets that are collected in the outbox.
    fn flush(&mut self) {
        let Some(slot) = self.outbox.pending() else { return };
        let Some(link) = self.links.get(slot) else {
            self.outbox.clear();
            return;
        };
        let node = link.node;
        link.last_sent = self.ticked;
        let (bytes, packets, sent) = self.outbox.flush(link);
        match sent {
            Ok(()) => self.counters.peer(node).sent += bytes as u64,
            Err(_) => self.counters.dropped_many(Some(node), Reason::Device, packets as u64),
        }
    }

    /// Sends one message without the outbox.
    fn send_message(&mut self, slot: usize, message: &[u8], to: Option<SocketAddr>) {
        let Some(link) = self.links.get(slot) else { return };
        let (node, other) = (link.node, link.other_way(to));
        link.last_sent = Instant::now();
        let send = |to| link.socket.send(Sending::one(message), to);
        let sent = send(to.unwrap_or(link.endpoint));
        match other.map(send).filter(Result::is_ok).unwrap_or(sent) {
            Ok(()) => self.counters.peer(node).sent += message.len() as u64,
            Err(_) => self.counters.dropped(Some(node), Reason::Device),
        }
    }

    fn report(&mut self) -> Report {
        let mut counters = self.counters.clone();
        for slot in self.links.all() {
            let Some(link) = self.links.get(slot) else { continue };
            let peer = counters.peer(link.node);
            if peer.endpoint.is_none() || (link.live && is_first(&self.setup.tables, link)) {
                peer.endpoint = Some(link.endpoint);
                peer.round_trip = link.detour.and_then(|detour| detour.answer?.1);
            }
            let age = link.tunn.time_since_last_handshake();
            peer.handshake_age = youngest(peer.handshake_age, age);
        }
        let broken = self
            .ports
            .iter()
            .filter_map(|(vni, port)| Some((*vni, port.tap.as_ref().err()?.clone())));
        let devices = broken.collect();
        Report { counters, devices, moving: self.moving() }
    }
}

/// Returns whether a link uses the keys that packets are sent with.
fn is_first(tables: &Tables, link: &Link) -> bool {
    let node = tables.config.nodes.get(&link.node);
    let theirs = node.and_then(|node| node.identities.first());
    tables.own.first().is_some_and(|own| own.public == link.pair.own)
        && theirs.is_some_and(|identity| identity.public_key == link.pair.peer)
}

fn link_context(setup: &Setup, lane: usize) -> LinkContext<'_> {
    LinkContext { tables: &setup.tables, lane, sockets: &setup.sockets, limiters: &setup.limiters }
}
