//! Finds connections on which the edge waits for the client alone: those that are idle, send their
//! headers slowly, or do not read. A task may take as long as it needs.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

#[derive(Default)]
pub struct Activity {
    waiting: AtomicUsize,
    progressed: AtomicBool,
}

/// Held while a request waits for its task. Dropping it counts as progress.
pub struct Waiting(Arc<Activity>);

impl Activity {
    pub fn wait_for_task(self: &Arc<Self>) -> Waiting {
        self.waiting.fetch_add(1, SeqCst);
        Waiting(Arc::clone(self))
    }

    pub fn progress(&self) {
        self.progressed.store(true, SeqCst);
    }

    /// Returns when nothing happens in the first `interval`, or later for `patience`. Looking once
    /// in each interval saves a timer for each request.
    pub async fn stalled(&self, interval: Duration, patience: Duration) {
        let mut left = interval;
        while !left.is_zero() {
            tokio::time::sleep(interval).await;
            let active = self.waiting.load(SeqCst) > 0 || self.progressed.swap(false, SeqCst);
            left = if active { patience } else { left.saturating_sub(interval) };
        }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.progress();
        self.0.waiting.fetch_sub(1, SeqCst);
    }
}
