//! The observations that a manager keeps in memory to judge the health of the cluster.

use std::collections::BTreeMap;

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};
use weft_manager_controller::clearance::{Clearances, Contacts};
use weft_manager_health::{Problem, recurrence::Recurrence, services::Services, site::Site};
use weft_model::{NodeId, Time};

use super::requests::Reader;

#[derive(Default)]
pub(crate) struct Health {
    pub clearances: ArcSwap<Clearances>,
    pub contacts: ArcSwap<Contacts>,
    /// Held while the edges are asked, so that no request is read twice.
    pub reader: tokio::sync::Mutex<Reader>,
    memory: Mutex<Memory>,
}

#[derive(Default)]
pub(crate) struct Memory {
    pub services: Services,
    pub recurrence: Recurrence,
    pub is_disk_stalled: bool,
    /// By the name of the route.
    pub sites: BTreeMap<String, Site>,
    /// Since when each edge has not answered.
    pub silent_edges: BTreeMap<NodeId, Time>,
    /// The problems that are costly to find, and the revision and minute for which they hold.
    pub slow: Vec<Problem>,
    pub slow_for: (u64, u64),
}

impl Health {
    pub fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock()
    }

    /// Forgets what an earlier term has learned.
    pub async fn reset(&self) {
        *self.reader.lock().await = Reader::default();
        *self.memory() = Memory::default();
        self.clearances.store(Default::default());
        self.contacts.store(Default::default());
    }
}
