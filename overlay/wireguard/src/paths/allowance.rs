//! A limit on the rate of packets.

use std::time::Duration;

/// A token bucket that holds the packets of one second.
#[derive(Debug)]
pub struct Allowance {
    rate: u32,
    left: u32,
}

impl Allowance {
    pub fn per_second(rate: u32) -> Self {
        Self { rate, left: rate }
    }

    pub fn refill(&mut self, elapsed: Duration) {
        let earned = (f64::from(self.rate) * elapsed.as_secs_f64()) as u32;
        self.left = self.left.saturating_add(earned).min(self.rate);
    }

    /// Returns whether one more packet is allowed.
    pub fn take(&mut self) -> bool {
        let allowed = self.left > 0;
        self.left -= u32::from(allowed);
        allowed
    }
}
