//! Trace of all events in order, to find the cause of a failure and to compare two runs.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::clock::SimClock;

/// Trace shared by all parts of the simulation. Clones write to the same trace.
#[derive(Clone)]
pub(super) struct Trace {
    clock: SimClock,
    /// Receives each line immediately, so that a run that hangs shows its last event.
    print: Arc<dyn Fn(&str) + Send + Sync>,
    /// Lines of all violations.
    violations: Arc<Mutex<Vec<String>>>,
}

impl Trace {
    pub(super) fn new(clock: SimClock, print: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self { clock, print: Arc::new(print), violations: Arc::default() }
    }

    /// Records an event of `who`.
    pub(super) fn note(&self, who: &str, what: impl std::fmt::Display) {
        (self.print)(&format!("{:>7} {who:<4} {what}", self.clock.now()));
    }

    pub(super) fn violated(&self, who: &str, what: impl std::fmt::Display) {
        let line = format!("{:>7} {who:<4} VIOLATION: {what}", self.clock.now());
        (self.print)(&line);
        self.lock().push(line);
    }

    pub(super) fn violations(&self) -> Vec<String> {
        self.lock().clone()
    }

    /// A poisoned lock is safe to use: lines are only added.
    fn lock(&self) -> MutexGuard<'_, Vec<String>> {
        self.violations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
