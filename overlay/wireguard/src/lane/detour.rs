//! The state of a link whose node may be unreachable at its WireGuard ports.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

#[derive(Clone, Copy, Debug)]
pub struct Detour {
    /// Loopback address that stands for the other key.
    pub address: SocketAddr,
    /// Whether the WireGuard ports are tried.
    pub tries_direct: bool,
    /// Time of the last direct answer and its round trip, while the link sends directly.
    pub answer: Option<(Instant, Option<Duration>)>,
    /// Origin of the times in probes.
    pub epoch: Instant,
    pub pinged: Option<Instant>,
    pub unanswered: u32,
}

impl Detour {
    pub fn new(address: SocketAddr, tries_direct: bool) -> Self {
        let epoch = Instant::now();
        Self { address, tries_direct, answer: None, epoch, pinged: None, unanswered: 0 }
    }

    /// Lets the link send directly as if a probe had just returned.
    pub fn trust(&mut self) {
        self.answer = Some((self.epoch, None));
    }

    pub fn is_due(&self, pause: Duration, now: Instant) -> bool {
        self.pinged.is_none_or(|pinged| now.saturating_duration_since(pinged) >= pause)
    }
}
