//! Answers that all visitors share, so that their number does not load the cluster.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

/// An answer is kept for this many times as long as it took, so a large cluster is asked less often.
const PATIENCE_FACTOR: u32 = 8;
/// Upper limit of that time, because an answer is also slow if a node is gone.
const FRESH_MAX: Duration = Duration::from_secs(20);
/// Time for which an outdated answer is shown while the next one is on its way.
const GRACE: Duration = Duration::from_secs(5);
/// Time for which a visitor waits for the next answer.
const WAIT: Duration = Duration::from_millis(400);
/// Maximum number of answers. Visitors choose the keys.
const ENTRIES_MAX: usize = 64;

pub(crate) struct Cache<T> {
    /// Minimum time for which an answer is kept.
    fresh: Duration,
    entries: Mutex<BTreeMap<String, watch::Sender<Entry<T>>>>,
}

struct Entry<T> {
    answer: Option<Arc<T>>,
    outdated_at: Instant,
    is_loading: bool,
}

impl<T: Send + Sync + 'static> Cache<T> {
    pub fn new(fresh: Duration) -> Self {
        Self { fresh, entries: Mutex::default() }
    }

    /// Returns a recent result of `load`; `None` if there is none yet. A slow one is there for a
    /// later call.
    pub async fn get(
        &self,
        key: &str,
        load: impl Future<Output = T> + Send + 'static,
    ) -> Option<Arc<T>> {
        let mut entry = self.refresh(key, load)?;
        let _ = timeout(WAIT, entry.wait_for(|entry| !entry.is_loading)).await;
        entry.borrow().answer.clone()
    }

    fn refresh(
        &self,
        key: &str,
        load: impl Future<Output = T> + Send + 'static,
    ) -> Option<watch::Receiver<Entry<T>>> {
        let mut entries = self.entries.lock();
        let now = Instant::now();
        entries.retain(|_, it| it.receiver_count() > 0);
        if entries.len() >= ENTRIES_MAX && !entries.contains_key(key) {
            return None;
        }
        let empty =
            || watch::Sender::new(Entry { answer: None, outdated_at: now, is_loading: false });
        let entry = entries.entry(key.to_owned()).or_insert_with(empty);
        if entry.send_if_modified(|it| {
            now >= it.outdated_at && !std::mem::replace(&mut it.is_loading, true)
        }) {
            tokio::spawn(keep(entry.clone(), entry.subscribe(), self.fresh, load));
        }
        Some(entry.subscribe())
    }
}

/// Loads an answer, and drops it when it is too old. An entry exists while it has a receiver.
async fn keep<T>(
    entry: watch::Sender<Entry<T>>,
    mut changes: watch::Receiver<Entry<T>>,
    fresh: Duration,
    load: impl Future<Output = T>,
) {
    let start = Instant::now();
    let answer = Some(Arc::new(load.await));
    let fresh = (start.elapsed() * PATIENCE_FACTOR).min(FRESH_MAX).max(fresh);
    entry.send_replace(Entry { answer, outdated_at: Instant::now() + fresh, is_loading: false });
    changes.mark_unchanged();
    if timeout(fresh + GRACE, changes.changed()).await.is_err() {
        entry.send_modify(|entry| entry.answer = None);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn slow_answer_is_shared_for_longer_and_an_old_one_is_never_shown() {
        let cache = Cache::new(SECOND);
        let get = async |answer: u32| {
            let load = async move {
                sleep(SECOND).await;
                answer
            };
            cache.get("", load).await.map(|it| *it)
        };
        assert_eq!((get(1).await, get(2).await, get(3).await), (None, None, Some(1)));
        sleep(SECOND * 5).await;
        assert_eq!(get(4).await, Some(1));
        sleep(SECOND * 4).await;
        assert_eq!((get(5).await, get(6).await, get(7).await), (Some(1), Some(1), Some(5)));
        sleep(SECOND * 60).await;
        assert_eq!(get(8).await, None);
    }
}
