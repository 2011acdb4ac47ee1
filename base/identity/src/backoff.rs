//! Delay after a failed `accept`: none if only one connection was affected, increasing if the
//! system is out of a resource.

use std::io;
use std::time::Duration;

use weft_model::Backoff;

/// First delay after the system ran out of file descriptors or memory.
const FIRST: Duration = Duration::from_millis(10);
/// Maximum delay: free resources are noticed within a second.
const LONGEST: Duration = Duration::from_secs(1);

/// Delay after the next failed `accept`.
#[derive(Debug, Default)]
pub(super) struct AcceptBackoff {
    failures: u32,
}

impl AcceptBackoff {
    pub(super) fn succeeded(&mut self) {
        self.failures = 0;
    }

    /// Returns the delay before the next attempt; `None` if only one connection was affected.
    ///
    /// All errors that are not known to affect a single connection cause a delay (`EMFILE`,
    /// `ENFILE`, `ENOBUFS`, `ENOMEM`): they would recur at once, and a loop without a delay would
    /// use a whole CPU.
    pub(super) fn failed(&mut self, error: &io::Error) -> Option<Duration> {
        use io::ErrorKind as Kind;
        // Linux returns errors of the new connection from accept(2).
        let one_connection = [
            Kind::ConnectionAborted,
            Kind::ConnectionReset,
            Kind::HostUnreachable,
            Kind::Interrupted,
            Kind::NetworkDown,
            Kind::NetworkUnreachable,
            Kind::TimedOut,
        ];
        if one_connection.contains(&error.kind()) {
            return None;
        }
        let wait = Backoff::new(FIRST, LONGEST).delay(self.failures);
        self.failures = self.failures.saturating_add(1);
        Some(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_and_resets_after_success() {
        let mut backoff = AcceptBackoff::default();
        let full = io::Error::from_raw_os_error(24);
        let waits: Vec<_> = (0..9).filter_map(|_| backoff.failed(&full)).collect();
        assert_eq!((waits[0], waits[1], waits[8]), (FIRST, FIRST * 2, LONGEST));
        assert!(waits.is_sorted());
        assert_eq!(backoff.failed(&io::ErrorKind::ConnectionAborted.into()), None);
        backoff.succeeded();
        assert_eq!(backoff.failed(&full), Some(FIRST));
    }
}
