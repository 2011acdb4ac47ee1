//! Asks file systems on threads of their own, because any of them may never answer. A question that
//! hangs costs one thread, however often it is asked.

use std::{
    collections::{BTreeMap, BTreeSet},
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::sync::watch;

pub(crate) struct Readings<K, V>(Mutex<BTreeMap<K, Reading<V>>>);

impl<K: Clone + Ord + Send + 'static, V: Clone + Send + Sync + 'static> Readings<K, V> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Returns the results of earlier calls for these keys, and reads again those that have answered.
    /// Never blocks.
    pub(crate) fn advance(
        &self,
        keys: &BTreeSet<K>,
        read: impl Fn(&K) -> Option<V> + Copy + Send + 'static,
    ) -> BTreeMap<K, V> {
        let mut readings = self.0.lock();
        readings.retain(|key, _| keys.contains(key));
        let advance = |key: &K| {
            // The result is final only if it is taken after this.
            let is_pending = readings.get(key).is_some_and(Reading::is_pending);
            let last = readings.get(key).and_then(|reading| reading.result.borrow().clone());
            if !is_pending {
                readings.insert(key.clone(), Reading::start(key.clone(), last.clone(), read));
            }
            Some((key.clone(), last?))
        };
        keys.iter().filter_map(advance).collect()
    }

    /// Returns the keys that have been read for longer than `patience`.
    pub(crate) fn overdue(&self, patience: Duration) -> Vec<K> {
        let is_overdue = |it: &Reading<V>| it.is_pending() && it.began.elapsed() > patience;
        self.0.lock().iter().filter(|(_, it)| is_overdue(it)).map(|(key, _)| key.clone()).collect()
    }

    /// Waits for the reading of a key that is under way, or else for a new one. Cancel-safe.
    pub(crate) async fn wait(&self, key: K, read: fn(&K) -> Option<V>) -> Option<V> {
        let mut result = {
            let mut readings = self.0.lock();
            readings.retain(|_, reading| reading.is_pending());
            let start = || Reading::start(key.clone(), None, read);
            readings.entry(key.clone()).or_insert_with(start).result.clone()
        };
        while result.changed().await.is_ok() {}
        result.borrow().clone()
    }
}

struct Reading<V> {
    began: Instant,
    /// The previous result until the thread, which has the sender, replaces it.
    result: watch::Receiver<Option<V>>,
}

impl<V: Send + Sync + 'static> Reading<V> {
    fn start<K: Send + 'static>(
        key: K,
        previous: Option<V>,
        read: impl Fn(&K) -> Option<V> + Send + 'static,
    ) -> Self {
        let (sender, result) = watch::channel(previous);
        if let Err(error) = thread::Builder::new().spawn(move || sender.send_replace(read(&key))) {
            tracing::warn!(%error, "failed to start a thread to check a path");
        }
        Self { began: Instant::now(), result }
    }

    fn is_pending(&self) -> bool {
        self.result.has_changed().is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Barrier,
        atomic::{AtomicUsize, Ordering},
    };

    use futures::FutureExt as _;

    use super::*;

    /// A file system that answers when the test lets it, with the number of the question.
    struct Server {
        asked: AtomicUsize,
        answer: Barrier,
    }

    impl Server {
        const fn new() -> Self {
            Self { asked: AtomicUsize::new(0), answer: Barrier::new(2) }
        }

        fn read(&self) -> Option<usize> {
            let number = self.asked.fetch_add(1, Ordering::Relaxed) + 1;
            self.answer.wait();
            Some(number)
        }
    }

    #[test]
    fn hanging_key_keeps_its_last_result_and_is_overdue() {
        static SERVER: Server = Server::new();
        let (readings, keys) = (Readings::new(), BTreeSet::from(["a"]));
        let advance = || readings.advance(&keys, |_| SERVER.read()).remove("a");
        let answer = || {
            SERVER.answer.wait();
            while !readings.overdue(Duration::ZERO).is_empty() {
                thread::yield_now();
            }
        };
        assert_eq!([advance(), advance()], [None, None]);
        answer();
        assert_eq!([advance(), advance()], [Some(1), Some(1)]);
        thread::sleep(Duration::from_millis(1));
        assert_eq!(readings.overdue(Duration::ZERO), ["a"]);
        assert!(readings.overdue(Duration::from_secs(3600)).is_empty());
        answer();
        assert_eq!(advance(), Some(2));
        readings.advance(&BTreeSet::new(), |_| None);
        assert!(readings.overdue(Duration::ZERO).is_empty(), "other keys are forgotten");
        SERVER.answer.wait();
    }

    #[tokio::test]
    async fn waiters_share_a_question_but_get_no_old_answer() {
        static SERVER: Server = Server::new();
        let readings = Readings::new();
        let wait = || readings.wait("a", |_| SERVER.read());
        let answer = || async { _ = SERVER.answer.wait() };
        assert_eq!(wait().now_or_never(), None);
        assert_eq!(futures::join!(wait(), wait(), answer()), (Some(1), Some(1), ()));
        let mut later = Box::pin(wait());
        assert_eq!((&mut later).now_or_never(), None);
        assert_eq!(futures::join!(later, answer()), (Some(2), ()));
    }
}
