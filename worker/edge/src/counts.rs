//! Counts of the answers of routes and tasks.

use std::{
    array,
    collections::{BTreeMap, VecDeque},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use http::StatusCode;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Upper bounds of the times until the head of a response, in milliseconds.
pub const BUCKETS: [u32; 15] =
    [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10_000, 30_000, u32::MAX];
/// The recent counts cover this many steps: a minute.
const STEPS: usize = 12;
const STEP: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    /// Answers from 1xx to 5xx.
    pub classes: [u64; 5],
    pub times: [u64; BUCKETS.len()],
    pub micros: u64,
    /// Requests whose clients left before the answer. No other field counts them.
    #[serde(default)]
    pub abandoned: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RouteCounts {
    pub route: String,
    /// The counts since the start of the process.
    pub total: Counts,
    pub recent: Counts,
    /// The time that `recent` covers.
    pub span: Duration,
    /// Slow requests that have no outcome yet.
    #[serde(default)]
    pub waiting: u64,
    /// The totals of the present tasks, by their IDs in the configuration.
    pub tasks: BTreeMap<String, Counts>,
}

/// The counts of a route, or of one of its tasks.
#[derive(Default)]
pub struct Counter {
    pub name: String,
    classes: [AtomicU64; 5],
    times: [AtomicU64; BUCKETS.len()],
    micros: AtomicU64,
    abandoned: AtomicU64,
    pub waiting: AtomicU64,
    earlier: Mutex<VecDeque<(Instant, Counts)>>,
}

impl Counter {
    pub fn new(name: String) -> Self {
        let earlier = Mutex::new([(Instant::now(), Counts::default())].into());
        Self { name, earlier, ..Self::default() }
    }

    pub fn add(&self, status: StatusCode, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let bucket = BUCKETS.partition_point(|bound| u64::from(*bound) * 1000 < micros);
        self.classes[usize::from(status.as_u16() / 100).clamp(1, 5) - 1].fetch_add(1, Relaxed);
        self.times[bucket.min(BUCKETS.len() - 1)].fetch_add(1, Relaxed);
        self.micros.fetch_add(micros, Relaxed);
    }

    pub fn add_abandoned(&self) {
        self.abandoned.fetch_add(1, Relaxed);
    }

    pub fn total(&self) -> Counts {
        self.since(&Counts::default())
    }

    fn since(&self, earlier: &Counts) -> Counts {
        Counts {
            classes: array::from_fn(|at| self.classes[at].load(Relaxed) - earlier.classes[at]),
            times: array::from_fn(|at| self.times[at].load(Relaxed) - earlier.times[at]),
            micros: self.micros.load(Relaxed).wrapping_sub(earlier.micros),
            abandoned: self.abandoned.load(Relaxed) - earlier.abandoned,
        }
    }

    /// Moves the start of the recent counts forward, if a step has passed.
    pub fn advance(&self) {
        let mut earlier = self.earlier.lock();
        if earlier.front().is_none_or(|(at, _)| at.elapsed() >= STEP) {
            earlier.push_front((Instant::now(), self.total()));
            earlier.truncate(STEPS);
        }
    }

    pub fn recent(&self) -> (Counts, Duration) {
        let oldest = self.earlier.lock().back().copied();
        oldest.map(|(at, counts)| (self.since(&counts), at.elapsed())).unwrap_or_default()
    }
}
