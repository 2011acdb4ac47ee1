//! Notices the changes of the state after which a caller may have lost a permission.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use weft_model::Time;

use super::Core;

/// A certificate that is newer than the state counts until the state's time has passed it.
const RECHECK: Duration = Duration::from_secs(1);

impl Core {
    /// Signals the changes that may end streams, so that a write does not wake a thousand of them.
    pub(crate) async fn signal_restrictions(self: Arc<Self>) {
        let (mut cluster, mut all) = (self.store.watch_cluster(), self.store.watch());
        let mut before = self.store.view();
        let mut signalled = Time::default();
        loop {
            // Workloads restrict nobody, but they advance the state's time.
            let later = tokio::time::sleep(RECHECK).then(|()| all.changed());
            tokio::select! {
                Ok(()) = cluster.changed() => {}
                Ok(()) = later => {}
                else => return,
            }
            let after = self.store.view();
            signalled = signalled.min(after.now());
            if before.may_restrict_access(&after) || after.now().since(signalled) >= RECHECK {
                self.restrictions.send_replace(());
                signalled = after.now();
            }
            before = after;
        }
    }
}
