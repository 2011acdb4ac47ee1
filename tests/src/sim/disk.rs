//! Simulated disk of a machine, with its membership data and the manager's store.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use weft_manager::store::MemoryDisk;
use weft_model::{NodeId, spec::Role};

#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) node: NodeId,
    /// Member number in the cluster.
    pub(super) number: u64,
    pub(super) role: Role,
    /// Last known managers.
    pub(super) managers: Vec<SocketAddr>,
}

/// The disk. Clones are the same one.
#[derive(Clone)]
pub(super) struct Disk(Arc<Mutex<DiskState>>);

struct DiskState {
    member: Option<Member>,
    raft: MemoryDisk,
    sync_time: Duration,
    /// Number of times that this machine has started to join as a new node.
    generation: u8,
}

impl Disk {
    pub(super) fn new(member: Member) -> Self {
        let (raft, sync_time) = (MemoryDisk::default(), Duration::ZERO);
        Self(Arc::new(Mutex::new(DiskState {
            member: Some(member),
            raft,
            sync_time,
            generation: 0,
        })))
    }

    pub(super) fn member(&self) -> Option<Member> {
        self.lock().member.clone()
    }

    /// Returns whether this machine is a member with this node ID.
    pub(super) fn is(&self, node: NodeId) -> bool {
        self.lock().member.as_ref().is_some_and(|member| member.node == node)
    }

    pub(super) fn save(&self, member: Member) {
        self.lock().member = Some(member);
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Member)) {
        if let Some(member) = &mut self.lock().member {
            change(member);
        }
    }

    /// Returns the next generation of this machine's node ID.
    pub(super) fn next_generation(&self) -> u8 {
        let mut disk = self.lock();
        disk.generation += 1;
        disk.generation
    }

    pub(super) fn raft(&self) -> MemoryDisk {
        self.lock().raft.clone()
    }

    pub(super) fn set_sync_time(&self, takes: Duration) {
        let mut disk = self.lock();
        disk.sync_time = takes;
        disk.raft.set_sync_time(takes);
    }

    pub(super) fn erase_raft(&self) {
        let mut disk = self.lock();
        disk.raft = MemoryDisk::default();
        disk.raft.set_sync_time(disk.sync_time);
    }

    pub(super) fn erase(&self) {
        self.lock().member = None;
        self.erase_raft();
    }

    /// A poisoned lock is safe to use: no change can panic halfway.
    fn lock(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
