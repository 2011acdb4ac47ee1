//! Counts connections, and keeps one client from taking all of them.

use std::{
    collections::{HashMap, hash_map::Entry},
    net::{IpAddr, Ipv6Addr},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

/// When half of the connections are in use, a client gets at most one of this many shares. Before,
/// it is not limited, because it may be a load balancer.
const SHARES: usize = 256;

pub struct Admission {
    limit: usize,
    all: TaskTracker,
    refused: AtomicU64,
    by_client: Mutex<HashMap<IpAddr, usize>>,
}

/// Held as long as a connection is open.
pub struct Ticket {
    admission: Arc<Admission>,
    client: IpAddr,
    _counted: TaskTrackerToken,
}

impl Admission {
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            all: TaskTracker::new(),
            refused: AtomicU64::new(0),
            by_client: Mutex::default(),
        }
    }

    pub fn admit(self: &Arc<Self>, address: IpAddr) -> Option<Ticket> {
        let client = match address {
            IpAddr::V4(_) => address,
            // One machine has a whole /64.
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        };
        let mut by_client = self.by_client.lock();
        let has_share = by_client.get(&client).is_some_and(|held| *held >= self.limit / SHARES);
        if self.open() >= if has_share { self.limit / 2 } else { self.limit } {
            self.refused.fetch_add(1, Relaxed);
            return None;
        }
        *by_client.entry(client).or_default() += 1;
        Some(Ticket { admission: Arc::clone(self), client, _counted: self.all.token() })
    }

    pub fn refused(&self) -> u64 {
        self.refused.load(Relaxed)
    }

    pub fn open(&self) -> usize {
        self.all.len()
    }

    pub async fn emptied(&self) {
        self.all.close();
        self.all.wait().await;
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if let Entry::Occupied(mut held) = self.admission.by_client.lock().entry(self.client) {
            *held.get_mut() -= 1;
            if *held.get() == 0 {
                held.remove();
            }
        }
    }
}
