//! When to repeat a handshake that is not answered.
//!
//! The other side may learn a key a moment later than this one. The crate waits 5 s, which is
//! longer than ARP does, so the first connection would fail.

use std::time::{Duration, Instant};

const FIRST_WAIT: Duration = Duration::from_millis(200);
/// Repetitions before the crate's timer takes over. Each waits twice as long as the one before,
/// because the crate accepts only answers to its last two initiations.
const REPETITIONS: u32 = 4;

#[derive(Default)]
pub struct Retry {
    last: Option<Instant>,
    repeated: u32,
}

impl Retry {
    /// Returns whether to repeat the handshake now. The first call starts the wait.
    pub fn is_due(&mut self, now: Instant) -> bool {
        let waited = now - *self.last.get_or_insert(now);
        let is_due = self.repeated < REPETITIONS && waited >= FIRST_WAIT * (1 << self.repeated);
        if is_due {
            *self = Self { last: Some(now), repeated: self.repeated + 1 };
        }
        is_due
    }

    /// Goes back to the shortest wait.
    pub fn hurry(&mut self) {
        self.repeated = 0;
    }
}
