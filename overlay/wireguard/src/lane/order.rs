//! Messages that other threads send to a lane.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
};

use boringtun::noise::rate_limiter::RateLimiter;

use super::{counters::Counters, link::Pair};
use crate::{
    Key,
    sys::{Udp, Wake},
    tables::Tables,
};

/// Most queued orders that were caused by packets.
const WAITING: usize = 1024;

pub enum Order {
    Configure(Box<Setup>),
    /// Answer an authentic initiation of a configured node.
    Initiation(Initiation, Pair),
    /// Send a frame, with its virtio-net header, to a node that does not have the other lane.
    Frame {
        vni: u32,
        node: u64,
        bytes: Vec<u8>,
    },
    Report(mpsc::SyncSender<Report>),
    Stop,
}

pub struct Setup {
    pub tables: Arc<Tables>,
    pub sockets: BTreeMap<u16, Arc<Udp>>,
    /// Rate limiters, by identity of this node.
    pub limiters: BTreeMap<Key, Arc<RateLimiter>>,
    pub lanes: Vec<Handle>,
}

pub struct Report {
    pub counters: Counters,
    /// Why TAP devices are not open, by network.
    pub devices: BTreeMap<u32, String>,
    /// Nodes whose packets still use former keys.
    pub moving: BTreeSet<u64>,
}

#[derive(Clone, Debug)]
pub struct Handle {
    pub(super) orders: mpsc::Sender<Order>,
    pub(super) wake: Arc<Wake>,
    pub(super) waiting: Arc<AtomicUsize>,
}

impl Handle {
    /// Sends an order; returns false if the lane has ended.
    pub fn send_order(&self, order: Order) -> bool {
        let told = self.orders.send(order).is_ok();
        self.wake.wake();
        told
    }

    /// Sends an order that a packet has caused; returns false if too many are queued.
    pub fn enqueue(&self, order: Order) -> bool {
        if self.waiting.fetch_add(1, Ordering::Relaxed) >= WAITING {
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            return false;
        }
        self.send_order(order)
    }
}

/// The first message of a handshake.
#[derive(Debug)]
pub struct Initiation {
    /// Identity of this node that it was sent to.
    pub own: Key,
    /// Lane that it arrived on.
    pub lane: usize,
    pub source: SocketAddr,
    pub packet: [u8; Initiation::LEN],
    /// Socket from which a cookie is sent.
    pub socket: Arc<Udp>,
}

impl Initiation {
    pub const LEN: usize = 148;
}
