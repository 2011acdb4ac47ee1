//! The resources that parallel writes have claimed.

use std::{collections::BTreeSet, net::IpAddr};

use parking_lot::{Mutex, MutexGuard};
use weft_model::{NodeId, ServiceId};

#[derive(Default)]
pub(crate) struct InFlight(Mutex<Claims>);

#[derive(Default)]
pub(super) struct Claims {
    /// Last term in which this manager has caught up as the leader.
    pub(super) term: Option<u64>,
    pub(super) held: BTreeSet<Resource>,
}

/// Something that only one write in flight may change or allocate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Resource {
    Node(NodeId),
    Service(ServiceId),
    Address(IpAddr),
}

/// Releases its resources when dropped.
pub(super) struct Claim<'a>(pub(super) &'a InFlight, pub(super) BTreeSet<Resource>);

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        let mut claims = self.0.lock();
        for resource in &self.1 {
            claims.held.remove(resource);
        }
    }
}

impl InFlight {
    /// Allows parallel writes in `term`.
    pub(crate) fn caught_up(&self, term: u64) {
        self.lock().term = Some(term);
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Claims> {
        self.0.lock()
    }
}
