//! Follows a request to its outcome: an answer, a timeout, or a client that leaves.

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use http::StatusCode;

use crate::{
    counts::Counter,
    journal::{self, Entry, Journal},
};

/// Records its request as given up if it is dropped unfinished, as hyper does when the client hangs up.
pub struct Trail<'a> {
    journal: &'a Journal,
    line: String,
    began: Instant,
    /// Its key among the requests that wait.
    waiting: Option<u64>,
    pub client: IpAddr,
    pub route: Option<Arc<Counter>>,
    pub timeout: Option<Duration>,
    task: Option<Arc<Counter>>,
}

impl<'a> Trail<'a> {
    pub fn new(journal: &'a Journal, line: String, client: IpAddr) -> Self {
        Self {
            journal,
            line,
            began: Instant::now(),
            waiting: None,
            client,
            route: None,
            timeout: None,
            task: None,
        }
    }

    pub fn try_task(&mut self, task: Arc<Counter>) {
        self.end_wait();
        // A task that took no connection has failed, although the next one may answer.
        if let Some(failed) = self.task.replace(task) {
            failed.add(StatusCode::BAD_GATEWAY, self.began.elapsed());
        }
    }

    /// Lists the request as waiting once it is slow, and returns at the timeout of its route.
    pub async fn wait(&mut self) {
        let timeout = self.timeout.unwrap_or(Duration::MAX);
        tokio::time::sleep(timeout.min(journal::SLOW)).await;
        if let Some(entry) = self.entry(self.line.clone(), journal::WAITING) {
            self.waiting = Some(self.journal.begin_wait(entry));
        }
        tokio::time::sleep(timeout.saturating_sub(journal::SLOW)).await;
    }

    /// Counts the request, and returns its entry for the journal.
    pub fn finish(&mut self, status: Option<StatusCode>) -> Option<Entry<Arc<Counter>>> {
        self.end_wait();
        let line = std::mem::take(&mut self.line);
        let entry =
            self.entry(line, status.map_or(journal::ABANDONED, |status| status.as_u16()))?;
        self.route = None;
        for counter in entry.task.iter().chain([&entry.route]) {
            match status {
                Some(status) => counter.add(status, entry.duration),
                None => counter.add_abandoned(),
            }
        }
        Some(entry)
    }

    fn end_wait(&mut self) {
        if let Some(key) = self.waiting.take() {
            self.journal.end_wait(key);
        }
    }

    fn entry(&self, line: String, status: u16) -> Option<Entry<Arc<Counter>>> {
        Some(Entry {
            time: SystemTime::now(),
            route: self.route.clone()?,
            task: self.task.clone(),
            client: self.client,
            line,
            status,
            duration: self.began.elapsed(),
        })
    }
}

impl Drop for Trail<'_> {
    fn drop(&mut self) {
        if let Some(entry) = self.finish(None) {
            self.journal.add(entry);
        }
    }
}
