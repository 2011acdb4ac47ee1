//! The time for which a session collects changes. It grows with the number of sessions, and while a
//! session sends one update after the other, so that a burst cannot keep the leader from its writes.

use std::time::Duration;

use tokio::time::Instant;
use weft_model::Backoff;

/// Shortest and longest time, for each open session.
const PER_SESSION: [Duration; 2] = [Duration::from_micros(100), Duration::from_millis(1)];
/// Number of items that count as one session in a burst: a worker reads all of them at each update.
const ITEMS_PER_SESSION: usize = 10;
/// Updates in a row without a longer time: a new task takes two.
const BURST: u32 = 2;

#[derive(Default)]
pub(super) struct Pace {
    /// Zero for the first assignments.
    pub(super) pause: Duration,
    last_sent: Option<Instant>,
    in_a_row: u32,
    items: usize,
}

impl Pace {
    pub(super) fn sent(&mut self, now: Instant, items: usize) {
        self.items = items;
        (self.last_sent, self.in_a_row) = (Some(now), self.in_a_row.saturating_add(1));
    }

    /// Sets the pause after a change.
    pub(super) fn changed(&mut self, now: Instant, sessions: u32, minimum: Duration) {
        let usual = minimum.max(PER_SESSION[0] * sessions);
        if self.last_sent.is_none_or(|sent| now > sent + usual * 2) {
            self.in_a_row = 0;
        }
        let items = if self.in_a_row < BURST { 0 } else { self.items };
        let load = sessions.max((items / ITEMS_PER_SESSION) as u32);
        let [first, longest] = PER_SESSION.map(|time| minimum.max(time * load));
        self.pause = Backoff::new(first, longest).delay(self.in_a_row.saturating_sub(BURST - 1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pauses(sessions: u32, items: usize) -> [u128; 7] {
        let (mut pace, mut now) = (Pace::default(), Instant::now());
        [0, 0, 0, 0, 0, 0, 3].map(|idle| {
            now += Duration::from_secs(idle);
            pace.changed(now, sessions, Duration::from_millis(5));
            now += pace.pause;
            pace.sent(now, items);
            pace.pause.as_millis()
        })
    }

    #[test]
    fn only_bursts_in_large_clusters_are_slowed_down() {
        assert_eq!(pauses(5, 50), [5; 7]);
        assert_eq!(pauses(2, 10_000), [5, 5, 200, 400, 800, 1000, 5]);
        assert_eq!(pauses(1000, 50), [100, 100, 200, 400, 800, 1000, 100]);
    }
}
