//! Records a request whose response has begun, by how its body ends.

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use http::StatusCode;

use crate::{
    counts::Counter,
    journal::{self, Entry},
    shared::Shared,
};

/// A body without a length that breaks off later is a stream that has ended with its task.
const STREAM: Duration = Duration::from_secs(10);

pub struct Download {
    shared: Arc<Shared>,
    entry: Option<Entry<Arc<Counter>>>,
    has_length: bool,
    /// Since when the task has sent nothing, although the client would take more.
    silent_since: Option<Instant>,
    pub is_broken: bool,
}

impl Download {
    /// A body without a length may last for days, so its request is recorded at once.
    pub fn new(shared: Arc<Shared>, entry: Entry<Arc<Counter>>, has_length: bool) -> Self {
        if !has_length {
            shared.journal.add(entry.clone());
        }
        Self { shared, entry: Some(entry), has_length, silent_since: None, is_broken: false }
    }

    pub fn set_silent(&mut self, is_silent: bool) {
        self.silent_since = is_silent.then(|| self.silent_since.unwrap_or_else(Instant::now));
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        let Some(mut entry) = self.entry.take() else { return };
        if self.is_broken && (self.has_length || entry.time.elapsed().is_ok_and(|age| age < STREAM))
        {
            entry.status = StatusCode::BAD_GATEWAY.as_u16();
        } else if !self.has_length {
            return;
        } else if let Some(silence) = self
            .silent_since
            .map(|since| since.elapsed())
            .filter(|silence| *silence >= journal::SLOW)
        {
            entry.status = journal::ABANDONED;
            entry.duration += silence;
        }
        self.shared.journal.add(Entry { time: SystemTime::now(), ..entry });
    }
}
