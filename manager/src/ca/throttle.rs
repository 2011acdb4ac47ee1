//! Rate limit for invalid join tokens, by source address.
//!
//! A secret of 128 bits cannot be guessed. The limit keeps attempts from loading the managers, and
//! logs one line per burst instead of thousands.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use weft_identity::budget;
use weft_model::Time;

/// Number of invalid tokens that a source may send at once.
pub const BURST: u32 = 5;
/// Time after which one more is allowed.
pub const REFILL: Duration = Duration::from_secs(1);
/// Maximum number of sources; the one with the oldest failure is dropped first.
pub const MAX_SOURCES: usize = 4096;

#[derive(Debug, Clone, Default)]
pub struct Throttle {
    sources: BTreeMap<IpAddr, Failures>,
}

#[derive(Debug, Clone, Copy)]
struct Failures {
    /// Failures that still count.
    open: u32,
    /// Time of the last failure or refill.
    since: Time,
}

impl Throttle {
    /// Returns how long `source` must wait before its next token is checked, or `None`.
    pub fn wait(&self, source: IpAddr, now: Time) -> Option<Duration> {
        let failures = self.sources.get(&budget::source(source))?.at(now);
        // The source may try again as soon as it is below the burst.
        (failures.open >= BURST).then(|| REFILL.saturating_sub(now.since(failures.since)))
    }

    /// Counts an invalid token. Returns true for the one that exhausts the burst, which should be
    /// logged.
    pub fn failed(&mut self, source: IpAddr, now: Time) -> bool {
        let source = budget::source(source);
        let before = self.sources.get(&source).map(|known| known.at(now));
        // The first refill starts with the first failure.
        let before = before.filter(|it| it.open > 0).unwrap_or(Failures { open: 0, since: now });
        if !self.sources.contains_key(&source) && self.sources.len() >= MAX_SOURCES {
            self.forget_oldest();
        }
        let open = (before.open + 1).min(BURST);
        self.sources.insert(source, Failures { open, since: before.since });
        before.open + 1 == BURST
    }

    fn forget_oldest(&mut self) {
        let oldest = self.sources.iter().min_by_key(|(_, failures)| failures.since);
        if let Some(source) = oldest.map(|(source, _)| *source) {
            self.sources.remove(&source);
        }
    }
}

impl Failures {
    /// Returns the failures that still count at `now`: one less for each refill.
    fn at(self, now: Time) -> Self {
        if now < self.since {
            // The clock was set back.
            return Self { open: 0, since: now };
        }
        let refills = now.since(self.since).as_millis() / REFILL.as_millis();
        let forgiven = u32::try_from(refills).unwrap_or(u32::MAX).min(self.open);
        Self { open: self.open - forgiven, since: self.since + REFILL * forgiven }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const HOME: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
    const OTHER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));
    const START: Time = Time(1_000_000);

    #[test]
    fn a_burst_is_allowed_and_then_one_attempt_per_refill() {
        let mut throttle = Throttle::default();
        for attempt in 1..=BURST {
            assert_eq!(throttle.wait(HOME, START), None, "attempt {attempt}");
            assert_eq!(throttle.failed(HOME, START), attempt == BURST);
        }
        assert_eq!(throttle.wait(HOME, START), Some(REFILL));
        assert_eq!(throttle.wait(OTHER, START), None);
        let almost = START + (REFILL - Duration::from_millis(1));
        assert_eq!(throttle.wait(HOME, almost), Some(Duration::from_millis(1)));
        let later = START + REFILL;
        assert_eq!(throttle.wait(HOME, later), None);
        throttle.failed(HOME, later);
        assert_eq!(throttle.wait(HOME, later), Some(REFILL));
        assert_eq!(throttle.wait(HOME, START + Duration::from_secs(3600)), None);
        assert_eq!(throttle.wait(HOME, Time(0)), None, "after the clock was set back");
    }

    #[test]
    fn the_number_of_sources_is_limited() {
        let mut throttle = Throttle::default();
        let source = |number: u32| IpAddr::from(number.to_be_bytes());
        for number in 0..=MAX_SOURCES as u32 {
            throttle.failed(source(number), START + Duration::from_millis(number.into()));
        }
        assert_eq!(throttle.sources.len(), MAX_SOURCES);
        assert!(!throttle.sources.contains_key(&source(0)));
        assert!(throttle.sources.contains_key(&source(1)));
    }

    #[test]
    fn an_ipv6_subnet_counts_as_one_source() {
        let mut throttle = Throttle::default();
        for host in 1..=BURST {
            throttle.failed(format!("2001:db8::{host}").parse().unwrap(), START);
        }
        assert!(throttle.wait("2001:db8::ffff".parse().unwrap(), START).is_some());
        assert!(throttle.wait("2001:db8:0:1::1".parse().unwrap(), START).is_none());
    }

    proptest! {
        #[test]
        fn the_rate_limit_is_never_exceeded(gaps in proptest::collection::vec(0u64..1500, 1..200)) {
            let (mut throttle, mut now, mut heard) = (Throttle::default(), START, 0);
            for gap in gaps {
                now = now + Duration::from_millis(gap);
                if throttle.wait(HOME, now).is_none() {
                    heard += 1;
                    throttle.failed(HOME, now);
                }
            }
            prop_assert!(heard <= u128::from(BURST) + now.since(START).as_millis() / REFILL.as_millis());
        }
    }
}
