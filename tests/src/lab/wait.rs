//! Waiting for conditions instead of fixed times.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

/// Shortest interval between two checks of a condition.
const STEP: Duration = Duration::from_millis(40);

/// Pauses between two checks. A check that starts programs gets a longer pause, so that waiting
/// tests leave the processors to the daemons.
fn pause(check: Duration) {
    sleep((check * 2).clamp(STEP, STEP * 5));
}

/// Waits until `look` succeeds, and returns its result.
///
/// # Panics
/// After `timeout`, with the last error of `look`.
#[track_caller]
pub fn eventually<T>(
    what: &str,
    timeout: Duration,
    mut look: impl FnMut() -> Result<T, String>,
) -> T {
    let start = Instant::now();
    loop {
        let began = Instant::now();
        match look() {
            Ok(found) => return found,
            Err(error) if start.elapsed() > timeout => {
                panic!("timeout after {timeout:?}: {what}\nlast error: {error}")
            }
            Err(_) => pause(began.elapsed()),
        }
    }
}

/// Checks that `look` succeeds every time until `time` has passed.
///
/// # Panics
/// At the first error of `look`.
#[track_caller]
pub fn stays(what: &str, time: Duration, mut look: impl FnMut() -> Result<(), String>) {
    let start = Instant::now();
    while start.elapsed() < time {
        if let Err(error) = look() {
            panic!("condition failed after {:?}: {what}\n{error}", start.elapsed());
        }
        sleep(STEP);
    }
}
