//! Durations, counted in buckets.

use std::time::Duration;

/// Upper bounds of the buckets for reconciliations; one more bucket has the rest. A reconciliation
/// takes some milliseconds, or seconds if something is stuck.
const ENDS: [Duration; 8] = [
    Duration::from_millis(1),
    Duration::from_millis(5),
    Duration::from_millis(20),
    Duration::from_millis(100),
    Duration::from_millis(500),
    Duration::from_secs(2),
    Duration::from_secs(10),
    Duration::from_secs(60),
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DurationCounts {
    counts: [u64; ENDS.len() + 1],
    sum: Duration,
}

impl DurationCounts {
    pub fn record(&mut self, time: Duration) {
        let class = ENDS.iter().position(|end| time <= *end).unwrap_or(ENDS.len());
        self.counts[class] += 1;
        self.sum += time;
    }

    pub fn histogram(&self) -> Histogram {
        Histogram::new(&ENDS, &self.counts, self.sum)
    }
}

/// Counts by upper bound in seconds; the last bound is infinity.
#[derive(Clone, Debug, PartialEq)]
pub struct Histogram {
    /// Upper bound of each bucket, and its count without the buckets before.
    pub buckets: Vec<(f64, u64)>,
    /// Sum of all durations in seconds.
    pub sum: f64,
}

impl Histogram {
    /// Creates a histogram from the bounds of all buckets except the last, and all counts.
    pub fn new(ends: &[Duration], counts: &[u64], sum: Duration) -> Self {
        let ends = ends.iter().map(Duration::as_secs_f64).chain([f64::INFINITY]);
        Self { buckets: ends.zip(counts.iter().copied()).collect(), sum: sum.as_secs_f64() }
    }

    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|(_, count)| count).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_duration_is_in_one_bucket() {
        let mut durations = DurationCounts::default();
        for time in [Duration::ZERO, ENDS[0], ENDS[1], Duration::from_secs(3600)] {
            durations.record(time);
        }
        let histogram = durations.histogram();
        assert_eq!(histogram.buckets[..2], [(0.001, 2), (0.005, 1)]);
        assert_eq!(histogram.buckets[8], (f64::INFINITY, 1));
        assert_eq!((histogram.count(), histogram.sum), (4, 3600.006));
    }
}
