//! Waiting for conditions instead of fixed times.

use std::{
    cell::Cell,
    thread::sleep,
    time::{Duration, Instant},
};

/// Shortest interval between two checks of a condition.
const STEP: Duration = Duration::from_millis(40);

thread_local!(static IS_POLLING: Cell<bool> = const { Cell::new(false) });

/// Returns whether this thread is checking the condition of a wait.
pub(super) fn is_polling() -> bool {
    IS_POLLING.get()
}

fn poll<T>(look: impl FnOnce() -> T) -> T {
    let outer = IS_POLLING.replace(true);
    let result = look();
    IS_POLLING.set(outer);
    result
}

/// Pauses between two checks. A slow check or a long wait gets a longer pause, so that waiting
/// tests leave the processors to the daemons.
fn pause(check: Duration, waited: Duration) {
    sleep((check * 2).max(waited / 8).clamp(STEP, STEP * 6));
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
        match poll(&mut look) {
            Ok(found) => return found,
            Err(error) if start.elapsed() > timeout => {
                panic!("timeout after {timeout:?}: {what}\nlast error: {error}")
            }
            Err(_) => pause(began.elapsed(), start.elapsed()),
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
        if let Err(error) = poll(&mut look) {
            panic!("condition failed after {:?}: {what}\n{error}", start.elapsed());
        }
        sleep(STEP);
    }
}
