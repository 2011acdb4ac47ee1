//! Filters the first messages of handshakes on a separate thread, so that a flood of them does not
//! delay the lanes.

use std::{collections::BTreeMap, sync::Arc};

use boringtun::{
    noise::{Packet, TunnResult, handshake::parse_handshake_anon, rate_limiter::RateLimiter},
    x25519::PublicKey,
};
use parking_lot::Mutex;

use crate::{
    Key, Reason,
    lane::{
        counters::Counters,
        initiations::{Origin, Queue},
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
    pub queue: Arc<Queue>,
    pub rules: Mutex<Arc<Rules>>,
    pub counters: Mutex<Counters>,
}

/// Processes initiations until the queue is closed.
pub fn run(shared: &Shared) {
    while let Some((initiation, origin)) = shared.queue.next() {
        let rules = Arc::clone(&shared.rules.lock());
        if let Err(reason) = check_initiation(initiation, origin, &rules) {
            shared.counters.lock().dropped(None, reason);
        }
    }
}

/// Processes initiations until the queue is empty.
pub fn drain(shared: &Shared) {
    let rules = Arc::clone(&shared.rules.lock());
    while let Some((initiation, origin)) = shared.queue.try_next() {
        if let Err(reason) = check_initiation(initiation, origin, &rules) {
            shared.counters.lock().dropped(None, reason);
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
