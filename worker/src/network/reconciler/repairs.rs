//! Detection of objects that another program changes as often as they are restored.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use weft_model::Backoff;

/// Repairs of the same object before pauses begin.
const AT_ONCE: u32 = 5;
/// First pause, which doubles with every repair.
const FIRST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(30);
/// Time after a pause in which another repair of the object continues the series.
const SERIES: Duration = Duration::from_secs(60);

/// The latest series of repairs of the same objects.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    objects: BTreeSet<String>,
    count: u32,
    last: Option<Instant>,
    /// Whether the node enforces rules or policies. A pause would leave them off.
    has_filters: bool,
}

impl Repairs {
    pub(super) fn record(&mut self, repaired: BTreeSet<String>, now: Instant) {
        let is_over = |last| now.duration_since(last) > self.pause() + SERIES;
        if self.last.is_none_or(is_over) {
            *self = Self { has_filters: self.has_filters, ..Self::default() };
        }
        if repaired.is_empty() {
            return;
        }
        let again: BTreeSet<_> = repaired.intersection(&self.objects).cloned().collect();
        if again.is_empty() {
            *self = Self { objects: repaired, count: 1, last: Some(now), ..*self };
        } else {
            *self = Self {
                objects: again,
                count: self.count.saturating_add(1),
                last: Some(now),
                ..*self
            };
        }
    }

    pub(super) fn set_filters(&mut self, desired: &weft_overlay::Dataplane) {
        self.has_filters = !(desired.protected.is_empty() && desired.restricted.is_empty());
    }

    /// Returns how long changes of the kernel are ignored after a repair.
    pub(super) fn pause(&self) -> Duration {
        match self.count.checked_sub(AT_ONCE).filter(|_| !self.has_filters) {
            Some(more) => Backoff::new(FIRST, LONGEST).delay(more),
            None => Duration::ZERO,
        }
    }

    /// Returns an object whose series is long enough for pauses.
    pub(super) fn contested(&self) -> Option<&str> {
        self.objects.first().map(String::as_str).filter(|_| self.count >= AT_ONCE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_while_the_same_object_is_repaired() {
        let (mut repairs, mut now) = (Repairs::default(), Instant::now());
        let objects = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let mut pauses = Vec::new();
        for _ in 0..12 {
            repairs.record(objects(&["eth0", "route"]), now);
            repairs.record(BTreeSet::new(), now);
            pauses.push(repairs.pause().as_secs());
            now += repairs.pause() + Duration::from_millis(50);
            repairs.record(objects(&["eth0"]), now);
        }
        assert_eq!(pauses, [0, 0, 1, 4, 16, 30, 30, 30, 30, 30, 30, 30]);
        assert_eq!(repairs.contested(), Some("eth0"));
        repairs.has_filters = true;
        repairs.record(objects(&["eth0"]), now);
        assert_eq!((repairs.pause(), repairs.contested()), (Duration::ZERO, Some("eth0")));
        repairs.has_filters = false;
        repairs.record(objects(&["another"]), now);
        assert_eq!((repairs.pause(), repairs.contested()), (Duration::ZERO, None));
        for _ in 0..9 {
            repairs.record(objects(&["eth0"]), now);
        }
        now += LONGEST + SERIES * 2;
        repairs.record(BTreeSet::new(), now);
        assert_eq!(repairs.contested(), None, "the other program has stopped");
    }
}
