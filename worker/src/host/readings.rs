//! Repeats questions to file systems on threads of their own, because any of them may never answer.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
    thread::{self, JoinHandle},
};

use crate::mutex::lock;

pub(super) struct Readings<K, V>(Mutex<BTreeMap<K, Reading<V>>>);

struct Reading<V> {
    last: Option<V>,
    next: Option<JoinHandle<Option<V>>>,
}

impl<K: Clone + Ord + Send + 'static, V: Clone + Send + 'static> Readings<K, V> {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Returns the results of earlier calls for these keys, and reads again those that have answered.
    /// Never blocks.
    pub(super) fn advance(
        &self,
        keys: &BTreeSet<K>,
        read: impl Fn(&K) -> Option<V> + Copy + Send + 'static,
    ) -> BTreeMap<K, V> {
        let mut readings = lock(&self.0);
        readings.retain(|key, _| keys.contains(key));
        for key in keys {
            let reading = readings.entry(key.clone()).or_insert(Reading { last: None, next: None });
            if let Some(done) = reading.next.take_if(|thread| thread.is_finished()) {
                reading.last = done.join().ok().flatten();
            }
            if reading.next.is_none() {
                let key = key.clone();
                reading.next = thread::Builder::new().spawn(move || read(&key)).ok();
            }
        }
        let known = readings.iter();
        known.filter_map(|(key, reading)| Some((key.clone(), reading.last.clone()?))).collect()
    }
}
