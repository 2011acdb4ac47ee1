//! An injectable wall clock.
//!
//! Only times in commands and certificates come from it. Deadlines and debounces use the runtime's
//! monotonic time, which is not affected by steps of the wall clock.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use weft_model::Time;

/// A source of the current time.
pub trait Clock: Send + Sync + 'static {
    fn now(&self) -> Time;
}

#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Time {
        model_time(SystemTime::now())
    }
}

/// A clock that only moves when told to, for tests.
#[derive(Debug, Default)]
pub struct ManualClock(AtomicU64);

impl ManualClock {
    pub fn at(time: Time) -> Self {
        Self(AtomicU64::new(time.0))
    }

    pub fn advance(&self, span: Duration) {
        let millis = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        self.0.fetch_add(millis, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Time {
        Time(self.0.load(Ordering::SeqCst))
    }
}

pub fn system_time(time: Time) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(time.0)
}

/// Converts a [`SystemTime`] to a [`Time`]; times before 1970 become 1970.
pub fn model_time(time: SystemTime) -> Time {
    Time::default() + time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_convert_and_a_manual_clock_only_advances_on_request() {
        let clock = ManualClock::at(Time(5));
        clock.advance(Duration::from_millis(7));
        assert_eq!(clock.now(), Time(12));
        assert_eq!(model_time(system_time(Time(12))), Time(12));
    }
}
