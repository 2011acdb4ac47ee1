//! Waiting for a condition.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use weft_client::Error;

use crate::Result;

const POLL: Duration = Duration::from_millis(200);

/// Repeats `look` until it succeeds, or else returns its last error.
pub async fn wait<T>(
    what: &str,
    patience: Duration,
    mut look: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let until = Instant::now() + patience;
    let mut last = Error::refused(what, format!("no answer within {patience:?}"));
    while Instant::now() < until {
        match timeout_at(until, look()).await {
            Ok(Ok(found)) => return Ok(found),
            Ok(Err(error)) => last = error,
            Err(_) => break,
        }
        sleep(POLL).await;
    }
    Err(last)
}
