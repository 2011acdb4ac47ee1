//! One lock for each container.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use crate::ContainerId;

#[derive(Default)]
pub(super) struct Locks(Mutex<BTreeMap<ContainerId, Arc<tokio::sync::Mutex<()>>>>);

impl Locks {
    pub(super) async fn lock(&self, id: &ContainerId) -> OwnedMutexGuard<()> {
        let lock = {
            let mut all = self.0.lock();
            // Drops the locks that are not in use.
            all.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(all.entry(id.clone()).or_default())
        };
        lock.lock_owned().await
    }
}
