//! Progress and cancellation of a copy.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

/// What one pass has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Entries of any kind below the root, changed or not.
    pub files: u64,
    /// Their data, without holes.
    pub bytes: u64,
    /// Bytes of data that differed.
    pub sent: u64,
    /// Entries that were sent or removed, but for hard links.
    pub changed: u64,
    /// Device nodes, which are left out.
    pub skipped: u64,
}

/// Returns whether another live pass would not make the last pass much shorter.
pub fn is_settled(passes: &[Counts]) -> bool {
    const MAX_PASSES: usize = 8;
    const LITTLE: u64 = 16 << 20;
    /// Bytes that take as long as one more file.
    const PER_FILE: u64 = 16 << 10;
    let cost = |pass: &Counts| pass.sent.saturating_add(pass.changed.saturating_mul(PER_FILE));
    match passes {
        [] => false,
        [.., last] if cost(last) <= LITTLE || passes.len() >= MAX_PASSES => true,
        [_] => false,
        [.., before, last] => cost(last) > cost(before) / 4 * 3,
    }
}

/// Lets other threads watch and cancel a copy.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    counts: Mutex<Counts>,
    cancelled: AtomicBool,
}

impl Progress {
    /// Returns the counts of the current pass.
    pub fn counts(&self) -> Counts {
        *self.0.counts.lock()
    }

    /// Ends the copy at its next file or block. It does not wake a call that waits for its stream.
    pub fn cancel(&self) {
        self.0.cancelled.store(true, Ordering::Relaxed);
    }

    #[must_use]
    pub fn cancel_on_drop(&self) -> CancelOnDrop {
        CancelOnDrop(self.clone())
    }

    pub(crate) fn check(&self) -> Result<()> {
        if self.0.cancelled.load(Ordering::Relaxed) { Err(Error::Cancelled) } else { Ok(()) }
    }

    pub(crate) fn report(&self, counts: Counts) -> Result<()> {
        *self.0.counts.lock() = counts;
        self.check()
    }
}

pub struct CancelOnDrop(Progress);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}
