//! The last requests, without their queries, headers and bodies.

use std::{
    collections::VecDeque,
    net::IpAddr,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use http::Request;
use serde::{Deserialize, Serialize};

use crate::{counts::Counter, lock};

const KEPT: usize = 10_000;
const METHOD_MAX: usize = 16;
const PATH_MAX: usize = 160;

/// A request. `N` names a route or a task.
#[derive(Debug, Serialize, Deserialize)]
pub struct Entry<N = String> {
    pub time: SystemTime,
    pub route: N,
    /// The last task that was tried.
    pub task: Option<N>,
    pub client: IpAddr,
    /// Method and path.
    pub line: String,
    pub status: u16,
    pub duration: Duration,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Selection {
    /// Empty: all routes.
    pub routes: Vec<String>,
    pub after: Option<SystemTime>,
    pub min_status: u16,
    pub tail: usize,
}

#[derive(Default)]
pub struct Journal(Mutex<VecDeque<Entry<Arc<Counter>>>>);

/// Returns [`Entry::line`].
pub fn line<B>(request: &Request<B>) -> String {
    let (method, path) = (request.method().as_str(), request.uri().path());
    let end = (0..=PATH_MAX.min(path.len())).rfind(|end| path.is_char_boundary(*end));
    [&method[..method.len().min(METHOD_MAX)], " ", &path[..end.unwrap_or(0)]].concat()
}

impl Journal {
    pub fn add(&self, mut entry: Entry<Arc<Counter>>) {
        let mut entries = lock(&self.0);
        // Followers ask for what is after the last time that they have seen.
        if let Some(last) = entries.front() {
            entry.time = entry.time.max(last.time + Duration::from_nanos(1));
        }
        entries.truncate(KEPT - 1);
        entries.push_front(entry);
    }

    /// Returns the selected entries, the newest first.
    pub fn read(&self, wanted: &Selection) -> Vec<Entry> {
        let entries = lock(&self.0);
        let selected = entries.iter().take_while(|it| Some(it.time) > wanted.after).filter(|it| {
            it.status >= wanted.min_status
                && (wanted.routes.is_empty() || wanted.routes.contains(&it.route.name))
        });
        let named = selected.take(wanted.tail).map(|it| Entry {
            time: it.time,
            route: it.route.name.clone(),
            task: it.task.as_ref().map(|task| task.name.clone()),
            client: it.client,
            line: it.line.replace(char::is_control, "?"),
            status: it.status,
            duration: it.duration,
        });
        named.collect()
    }
}
