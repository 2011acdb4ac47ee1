//! Filters the first messages of handshakes on a separate thread, so that a flood of them does not
//! delay the lanes.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
};

use boringtun::{
    noise::{Packet, TunnResult, handshake::parse_handshake_anon, rate_limiter::RateLimiter},
    x25519::PublicKey,
};

use crate::{
    Key, Reason,
    lane::{
        counters::Counters,
        link::Pair,
        order::{Handle, Initiation, Order},
    },
    sys::Sending,
    tables::Tables,
};

/// Most initiations a second that are processed without a cookie. Each takes 0.05 ms, so this is a
/// tenth of a core; all nodes of a cluster of a thousand can connect within a second.
const INITIATIONS: u64 = 2_000;
/// Most handshake messages a second that a lane's sessions accept without a cookie. They come from
/// known nodes, so in practice only a flood of replays reaches the limit.
pub const RESPONSES: u64 = 10_000;
/// Most queued initiations of one origin; further ones are dropped, and their senders repeat them.
const WAITING: usize = 1_024;

/// Origin of an initiation. A flood from elsewhere does not affect nodes that use their configured
/// address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Configured address of a node.
    Node,
    Elsewhere,
}

/// Queue of initiations; those from nodes' addresses come first.
#[derive(Debug, Default)]
pub struct Queue {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Waiting {
    nodes: VecDeque<Initiation>,
    elsewhere: VecDeque<Initiation>,
    closed: bool,
}

impl Queue {
    /// Appends an initiation; returns false if the queue is full.
    pub fn enqueue(&self, initiation: Initiation, origin: Origin) -> bool {
        let mut waiting = lock(&self.waiting);
        let queue = match origin {
            Origin::Node => &mut waiting.nodes,
            Origin::Elsewhere => &mut waiting.elsewhere,
        };
        if queue.len() >= WAITING {
            return false;
        }
        queue.push_back(initiation);
        self.changed.notify_one();
        true
    }

    /// Stops the verifier.
    pub fn close(&self) {
        lock(&self.waiting).closed = true;
        self.changed.notify_all();
    }

    /// Returns the next initiation, if there is one.
    fn try_next(&self) -> Option<(Initiation, Origin)> {
        lock(&self.waiting).pop()
    }

    /// Waits for the next initiation; `None` if the queue was closed.
    fn next(&self) -> Option<(Initiation, Origin)> {
        let mut waiting = lock(&self.waiting);
        loop {
            if waiting.closed {
                return None;
            }
            if let Some(first) = waiting.pop() {
                return Some(first);
            }
            waiting = self.changed.wait(waiting).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

impl Waiting {
    fn pop(&mut self) -> Option<(Initiation, Origin)> {
        let node = self.nodes.pop_front().map(|initiation| (initiation, Origin::Node));
        node.or_else(|| Some((self.elsewhere.pop_front()?, Origin::Elsewhere)))
    }
}

/// Rate limiters for initiations to one identity of this node.
pub struct Limiters {
    nodes: RateLimiter,
    elsewhere: RateLimiter,
}

impl Limiters {
    pub fn new(identity: &Key) -> Self {
        let limiter = || RateLimiter::new(&PublicKey::from(identity.0), INITIATIONS);
        Self { nodes: limiter(), elsewhere: limiter() }
    }
}

/// Configuration of the verifier.
#[derive(Default)]
pub struct Rules {
    pub tables: Arc<Tables>,
    /// Rate limiters, by identity of this node.
    pub limiters: BTreeMap<Key, Arc<Limiters>>,
    pub lanes: Vec<Handle>,
}

/// State shared by the verifier and the engine.
#[derive(Default)]
pub struct Shared {
    pub queue: Queue,
    pub rules: Mutex<Arc<Rules>>,
    pub counters: Mutex<Counters>,
}

/// Processes initiations until the queue is closed.
pub fn run(shared: &Shared) {
    while let Some((initiation, origin)) = shared.queue.next() {
        let rules = Arc::clone(&lock(&shared.rules));
        if let Err(reason) = check_initiation(initiation, origin, &rules) {
            lock(&shared.counters).dropped(None, reason);
        }
    }
}

/// Processes initiations until the queue is empty.
pub fn drain(shared: &Shared) {
    let rules = Arc::clone(&lock(&shared.rules));
    while let Some((initiation, origin)) = shared.queue.try_next() {
        if let Err(reason) = check_initiation(initiation, origin, &rules) {
            lock(&shared.counters).dropped(None, reason);
        }
    }
}

/// Passes on initiations of configured nodes, and answers with a cookie under load.
fn check_initiation(initiation: Initiation, origin: Origin, rules: &Rules) -> Result<(), Reason> {
    let own = rules.tables.own_of(&initiation.own).ok_or(Reason::Forged)?;
    let limiters = rules.limiters.get(&initiation.own).ok_or(Reason::Forged)?;
    let limiter = match origin {
        Origin::Node => &limiters.nodes,
        Origin::Elsewhere => &limiters.elsewhere,
    };
    limiter.reset_count();
    let mut cookie = [0; 64];
    let source = initiation.source;
    let init = match limiter.verify_packet(Some(source.ip()), &initiation.packet, &mut cookie) {
        Ok(Packet::HandshakeInit(init)) => init,
        Ok(_) | Err(TunnResult::Err(_)) => return Err(Reason::Forged),
        Err(TunnResult::WriteToNetwork(cookie)) => {
            // If it is lost, the other side repeats its initiation.
            let _ = initiation.socket.send(Sending::one(cookie), source);
            return Err(Reason::UnderLoad);
        }
        Err(_) => return Err(Reason::Malformed),
    };
    let public = PublicKey::from(own.public.0);
    let half = parse_handshake_anon(&own.secret, &public, &init).map_err(|_| Reason::Forged)?;
    let pair = Pair { own: own.public, peer: Key(half.peer_static_public) };
    if rules.tables.peer_of(&pair.peer).is_none() {
        return Err(Reason::Forged);
    }
    let lane = rules.lanes.get(initiation.lane).ok_or(Reason::Forged)?;
    if lane.enqueue(Order::Initiation(initiation, pair)) { Ok(()) } else { Err(Reason::UnderLoad) }
}

/// The data is valid after a panic of its holder: under these locks values are only replaced.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
