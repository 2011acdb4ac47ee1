//! Attempts that overlap, as in RFC 8305, section 5.

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

/// Time for which only the preferred way is tried.
pub(super) const HEAD_START: Duration = Duration::from_millis(250);

/// Returns the first success, or the error of `first` if all attempts fail. Each of `others` starts
/// after its delay, or as soon as an earlier attempt has failed.
pub(super) async fn race<T, E, F: Future<Output = Option<T>>>(
    first: impl Future<Output = Result<T, E>>,
    others: Vec<(Duration, F)>,
) -> Result<T, E> {
    let (mut first, mut failure) = (pin!(first), None);
    let (mut waiting, mut running) = (VecDeque::from(others), FuturesUnordered::new());
    loop {
        let delay = waiting.front().map(|(delay, _)| *delay);
        tokio::select! {
            result = &mut first, if failure.is_none() => match result {
                Ok(value) => return Ok(value),
                Err(error) => failure = Some(error),
            },
            Some(result) = running.next() => if let Some(value) = result {
                return Ok(value);
            },
            () = tokio::time::sleep(delay.unwrap_or_default()), if delay.is_some() => {}
        }
        running.extend(waiting.pop_front().map(|(_, attempt)| attempt));
        if let Some(error) = failure.take_if(|_| running.is_empty()) {
            return Err(error);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt as _;

    use super::*;

    const NEVER: Duration = Duration::from_secs(86_400);

    #[tokio::test]
    async fn failure_or_delay_starts_the_next_attempt() {
        let failed = || ready(Err::<u8, _>("first"));
        assert_eq!(
            race(failed(), vec![(NEVER, ready(None)), (NEVER, ready(Some(2)))]).await,
            Ok(2)
        );
        assert_eq!(race(failed(), vec![(NEVER, ready(None))]).await, Err("first"));
        let slow =
            vec![(Duration::ZERO, pending().boxed()), (Duration::ZERO, ready(Some(2)).boxed())];
        assert_eq!(race(pending::<Result<u8, ()>>(), slow).await, Ok(2));
        assert_eq!(race(ready(Ok::<u8, ()>(0)), vec![(NEVER, ready(Some(1)))]).await, Ok(0));
    }
}
