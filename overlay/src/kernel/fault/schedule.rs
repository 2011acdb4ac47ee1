//! The time at which each packet leaves a delay line. Pure, except for the shared [`Pacer`].

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weft_model::fault::{Effect, Rate};

/// Most packets in a line: 50 ms at 7 Gbit/s, if each has 1,500 bytes.
pub(super) const PACKETS_MAX: usize = 32_768;
/// Most bytes in a line. They are in the kernel's memory, which no cgroup limits.
const BYTES_MAX: usize = 64 << 20;
/// Shortest time for which packets may wait for the rate. With a longer delay it is that delay,
/// since TCP fills a link only if its buffer holds about one round trip.
const BACKLOG_MIN: Duration = Duration::from_millis(100);
/// Bytes that may wait at any rate: the first window of a TCP connection.
const BACKLOG_BYTES: usize = 16_000;

/// The time at which a link with a rate has sent all packets that it has accepted.
#[derive(Clone, Debug, Default)]
pub struct Pacer(Arc<Mutex<Option<Instant>>>);

impl Pacer {
    /// Returns when a packet has been sent, or `None` if it would wait too long.
    fn send(&self, now: Instant, bytes: usize, rate: Rate, delay: Duration) -> Option<Instant> {
        let takes = |bytes: usize| Duration::from_nanos(bytes as u64 * 8_000_000_000 / rate.bits());
        let mut free = self.0.lock();
        let start = free.map_or(now, |free| free.max(now));
        let backlog = BACKLOG_MIN.max(delay).max(takes(BACKLOG_BYTES));
        (start - now <= backlog).then(|| *free.insert(start + takes(bytes)))
    }
}

/// The packets in a line, in the order of their arrival, which is also that of their departure.
#[derive(Debug)]
pub(super) struct Schedule {
    effect: Effect,
    pacer: Pacer,
    waiting: VecDeque<Waiting>,
    bytes: usize,
}

#[derive(Debug)]
struct Waiting {
    id: u32,
    bytes: usize,
    due: Instant,
}

impl Schedule {
    pub(super) fn new(effect: Effect, pacer: Pacer) -> Self {
        Self { effect, pacer, waiting: VecDeque::new(), bytes: 0 }
    }

    /// Adds a packet, or returns false if there is no room. `chance` is from 0 to 1.
    pub(super) fn admit(&mut self, now: Instant, id: u32, bytes: usize, chance: f64) -> bool {
        let Effect { delay, jitter, rate, .. } = self.effect;
        if self.waiting.len() >= PACKETS_MAX || self.bytes + bytes > BYTES_MAX {
            return false;
        }
        let sent = rate.map_or(Some(now), |rate| self.pacer.send(now, bytes, rate, delay));
        let Some(sent) = sent else { return false };
        let due = sent + delay.saturating_sub(jitter) + jitter.mul_f64(2.0 * chance);
        self.waiting.push_back(Waiting { id, bytes, due });
        self.bytes += bytes;
        true
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.waiting.front().map(|first| first.due)
    }

    /// Removes the packets that are due and have none before them, and returns the ID of the last.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<u32> {
        let mut last = None;
        while let Some(first) = self.waiting.pop_front_if(|first| first.due <= now) {
            (last, self.bytes) = (Some(first.id), self.bytes - first.bytes);
        }
        last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn jitter_stays_within_its_bounds_and_keeps_the_order() {
        let effect = Effect { delay: 50 * MS, jitter: 10 * MS, ..Effect::default() };
        let (mut line, start) = (Schedule::new(effect, Pacer::default()), Instant::now());
        for (id, chance) in [(1, 0.0), (2, 1.0), (3, 0.0)] {
            assert!(line.admit(start, id, 100, chance));
        }
        let left = [39, 40, 59, 60].map(|after| line.take_due(start + after * MS));
        assert_eq!(left, [None, Some(1), None, Some(3)]);
        assert_eq!((line.next_due(), line.bytes), (None, 0));
    }

    #[test]
    fn lines_share_a_rate_and_drop_what_would_wait_too_long() {
        let effect = Effect { rate: "10mbit".parse().ok(), ..Effect::default() };
        let (pacer, start) = (Pacer::default(), Instant::now());
        let [mut one, mut other] = [(); 2].map(|()| Schedule::new(effect, pacer.clone()));
        // Each packet takes a millisecond.
        assert_eq!((1..=200).filter(|id| one.admit(start, *id, 1_250, 0.0)).count(), 101);
        assert!(!other.admit(start, 1, 1_250, 0.0));
        assert_eq!(one.take_due(start + 30 * MS), Some(30));
        assert!(other.admit(start + 30 * MS, 2, 1_250, 0.0));
        assert_eq!(other.next_due(), Some(start + 102 * MS));
    }
}
