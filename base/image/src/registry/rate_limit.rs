//! Rate limits of registries, shared by all requests to the same registry.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Time until which a registry rejects requests.
#[derive(Debug, Default)]
pub(super) struct RateLimit(Mutex<Option<Instant>>);

impl RateLimit {
    /// Waits until the registry accepts requests again.
    pub(super) async fn wait(&self) {
        // Another request may have prolonged the wait in the meantime.
        while let Some(until) = self.until() {
            tokio::time::sleep_until(until).await;
        }
    }

    /// Pauses all requests for `time`, or longer if another response asked for more.
    pub(super) fn pause(&self, time: Duration) {
        let until = Instant::now() + time;
        let mut held = self.0.lock();
        *held = (*held).max(Some(until));
    }

    fn until(&self) -> Option<Instant> {
        let held = *self.0.lock();
        held.filter(|until| *until > Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn longest_pause_applies_to_all_requests() {
        let (limit, start) = (RateLimit::default(), Instant::now());
        limit.wait().await;
        assert_eq!(start.elapsed(), Duration::ZERO);

        limit.pause(Duration::from_secs(5));
        limit.pause(Duration::from_secs(2));
        let prolong = async {
            tokio::time::sleep(Duration::from_secs(4)).await;
            limit.pause(Duration::from_secs(3));
        };
        tokio::join!(limit.wait(), limit.wait(), prolong);
        let waited = start.elapsed();
        assert!(waited >= Duration::from_secs(7) && waited < Duration::from_secs(8), "{waited:?}");
    }
}
