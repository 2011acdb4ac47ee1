//! Schedules of jobs.

use weft_model::{Time, spec::Schedule};

/// The input is a schedule, a time zone, and seconds since 1970.
pub fn times(input: &[u8]) {
    let Some([cron, zone, seconds]) = super::texts(input) else { return };
    let schedule = Schedule::new(cron, zone);
    assert_eq!(Schedule::new(&schedule.cron, &schedule.time_zone), schedule);
    let after = Time(u64::from(seconds.parse::<u32>().unwrap_or(0)) * 1000);
    let next = schedule.next(after);
    assert_eq!(next.is_some(), schedule.check().is_ok());
    let Some(next) = next else { return };
    assert!(next > after);
    // Leaders that look at different times agree.
    for later in [after.0.midpoint(next.0), next.0 - 1] {
        assert_eq!(schedule.next(Time(later)), Some(next));
    }
}
