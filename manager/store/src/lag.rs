//! Adapts the timeouts of Raft to slow managers.
//!
//! The library's timeouts are fixed, and short so that a dead leader is replaced soon. Managers with
//! slow disks or little processor time would miss them in every election. Only a delay that has
//! ended counts as lag, so a dead manager never lengthens a timeout.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

/// Longest delay that counts as lag; a longer one was a failure. A leader without a majority keeps
/// its nodes that much longer, and the next leader must not take them for lost meanwhile.
pub(crate) const MAX_LAG: Duration = Duration::from_secs(3);
/// Time for which a delay is remembered.
const MEMORY: Duration = Duration::from_secs(60);
/// A voter hears from the winner after this many delays: the winner syncs its own vote and the
/// result, and then sends a message.
const DELAYS_PER_ELECTION: u32 = 3;
/// Longest wait before an election, as a multiple of the lag.
const MAX_WAIT_FACTOR: u32 = 2;
/// Shortest such wait. The range between the two keeps managers from standing at the same time.
const MIN_WAIT_FACTOR: f64 = 1.25;

/// The longest recent delay between this manager and those that it depends on.
#[derive(Debug)]
pub(crate) struct Lag {
    /// Delays below this fit the library's timeouts.
    harmless: Duration,
    /// Oldest and longest first.
    delays: VecDeque<Delay>,
    /// The last message of each manager that has sent entries or heartbeats.
    leaders: BTreeMap<u64, Message>,
    /// When each manager last failed to answer a request for its vote.
    unanswered: BTreeMap<u64, Instant>,
    /// Last sign of a leader or an election.
    heard: Option<Instant>,
    /// Wait after `heard`, as a multiple of the lag.
    wait_factor: f64,
    rng: StdRng,
}

#[derive(Debug)]
struct Delay {
    length: Duration,
    ended: Instant,
}

#[derive(Debug)]
struct Message {
    term: u64,
    arrived: Instant,
}

impl Lag {
    pub(crate) fn new(harmless: Duration, seed: u64) -> Self {
        Lag {
            harmless,
            delays: VecDeque::new(),
            leaders: BTreeMap::new(),
            unanswered: BTreeMap::new(),
            heard: None,
            wait_factor: MIN_WAIT_FACTOR,
            rng: StdRng::seed_from_u64(seed),
        }
    }

    /// Returns the lag; zero if all recent delays were harmless.
    pub(crate) fn get(&self, now: Instant) -> Duration {
        let recent = self.delays.iter().find(|delay| now - delay.ended < MEMORY);
        recent.map_or(Duration::ZERO, |delay| delay.length)
    }

    /// Returns whether the leader or the last election has had enough time.
    pub(crate) fn allows_election(&self, now: Instant) -> bool {
        self.heard.is_none_or(|heard| now - heard >= self.get(now).mul_f64(self.wait_factor))
    }

    /// Returns the longest time by which the lag postpones an election.
    pub(crate) fn longest_wait(&self, now: Instant) -> Duration {
        self.get(now) * MAX_WAIT_FACTOR
    }

    /// Records a sign of a leader or an election, which restarts the wait.
    pub(crate) fn postpone_election(&mut self, now: Instant) {
        self.heard = Some(now);
        self.wait_factor = self.rng.random_range(MIN_WAIT_FACTOR..f64::from(MAX_WAIT_FACTOR));
    }

    /// Records the arrival of entries or a heartbeat. One from a leader that has been replaced
    /// counts too: it shows that the election was needless.
    pub(crate) fn record_message(&mut self, leader: u64, term: u64, now: Instant) {
        let previous = self.leaders.insert(leader, Message { term, arrived: now });
        if let Some(previous) = previous.filter(|previous| previous.term == term) {
            self.record_delay(now - previous.arrived, now);
        }
    }

    /// Records the time that `voter` took to answer a request for its vote.
    pub(crate) fn record_ballot(&mut self, voter: u64, took: Duration, now: Instant) {
        // When a partition ends, the requests that were under way are all answered late.
        let was_away = self.unanswered.get(&voter).is_some_and(|at| now - *at <= took + MAX_LAG);
        if took <= MAX_LAG && !was_away {
            self.record_delay((took * DELAYS_PER_ELECTION).min(MAX_LAG), now);
        }
    }

    pub(crate) fn record_missing_ballot(&mut self, voter: u64, now: Instant) {
        self.unanswered.insert(voter, now);
    }

    /// Records a wait for other managers that has just ended.
    pub(crate) fn record_delay(&mut self, length: Duration, now: Instant) {
        if length < self.harmless || length > MAX_LAG {
            return;
        }
        if self.get(now).is_zero() {
            tracing::warn!(delay = ?length, "managers are slow; lengthening the timeouts of Raft");
        }
        self.delays.retain(|delay| delay.length > length && now - delay.ended < MEMORY);
        self.delays.push_back(Delay { length, ended: now });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HARMLESS: Duration = Duration::from_millis(500);
    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_lag_is_the_longest_delay_of_the_last_minute() {
        let start = Instant::now();
        let mut lag = Lag::new(HARMLESS, 1);
        lag.record_delay(2 * SECOND, start);
        lag.record_delay(SECOND, start + 10 * SECOND);
        assert_eq!(lag.get(start + 59 * SECOND), 2 * SECOND);
        assert_eq!(lag.get(start + 60 * SECOND), SECOND);
        assert_eq!(lag.get(start + 70 * SECOND), Duration::ZERO);
    }

    #[test]
    fn harmless_delays_and_failures_are_no_lag() {
        let now = Instant::now();
        let mut lag = Lag::new(HARMLESS, 1);
        lag.record_delay(HARMLESS / 2, now);
        lag.record_delay(MAX_LAG + SECOND, now);
        lag.record_ballot(2, MAX_LAG + SECOND, now);
        lag.postpone_election(now);
        assert_eq!(lag.get(now), Duration::ZERO);
        assert!(lag.allows_election(now));
    }

    #[test]
    fn a_late_vote_counts_unless_the_voter_was_away() {
        let start = Instant::now();
        let mut lag = Lag::new(HARMLESS, 1);
        lag.record_missing_ballot(2, start);
        let now = start + SECOND;
        lag.record_ballot(2, 2 * SECOND, now);
        assert_eq!(lag.get(now), Duration::ZERO);
        lag.record_ballot(3, SECOND / 2, now);
        assert_eq!(lag.get(now), 3 * SECOND / 2);
    }

    #[test]
    fn only_a_pause_within_one_term_is_a_delay() {
        let start = Instant::now();
        let mut lag = Lag::new(HARMLESS, 1);
        lag.record_message(1, 7, start);
        lag.record_message(2, 8, start + SECOND);
        lag.record_message(2, 9, start + 2 * SECOND);
        assert_eq!(lag.get(start + 2 * SECOND), Duration::ZERO);
        lag.record_message(1, 7, start + 2 * SECOND);
        assert_eq!(lag.get(start + 2 * SECOND), 2 * SECOND);
    }

    #[test]
    fn an_election_waits_longer_than_the_lag() {
        let start = Instant::now();
        let mut lag = Lag::new(HARMLESS, 1);
        lag.record_delay(SECOND, start);
        for _ in 0..100 {
            lag.postpone_election(start);
            assert!(!lag.allows_election(start + SECOND));
            assert!(lag.allows_election(start + lag.longest_wait(start)));
        }
    }
}
