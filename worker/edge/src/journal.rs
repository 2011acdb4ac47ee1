//! The last requests, without their queries, headers and bodies.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    net::IpAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant, SystemTime},
};

use http::Request;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::counts::Counter;

const KEPT: usize = 10_000;
const METHOD_MAX: usize = 16;
const PATH_MAX: usize = 160;
/// Most requests of one route in a sample, and of one client of it.
const SAMPLE_OF_ROUTE: usize = 300;
const SAMPLE_OF_CLIENT: usize = 100;

/// Time after its last byte from which a request counts as waiting.
pub const SLOW: Duration = Duration::from_secs(1);
/// Status of a request that has no outcome yet.
pub const WAITING: u16 = 0;
/// Status of a probe that got no response in HTTP/1, as from a server of gRPC.
pub const NO_HTTP: u16 = 1;
/// Status of a request whose client left before the answer, as in nginx.
pub const ABANDONED: u16 = 499;

/// A request. `N` names a route or a task.
#[derive(Clone, Debug, Serialize, Deserialize)]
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
    /// Limits the share of each route and client, and adds the requests that wait.
    #[serde(default)]
    pub sample: bool,
}

#[derive(Default)]
pub struct Journal {
    ended: Mutex<VecDeque<Entry<Arc<Counter>>>>,
    waiting: Mutex<BTreeMap<u64, Wait>>,
}

struct Wait {
    since: Instant,
    entry: Entry<Arc<Counter>>,
}

/// Returns [`Entry::line`].
pub fn line<B>(request: &Request<B>) -> String {
    let (method, path) = (request.method().as_str(), request.uri().path());
    let end = path.floor_char_boundary(PATH_MAX);
    [&method[..method.len().min(METHOD_MAX)], " ", &path[..end]].concat()
}

impl Journal {
    pub fn add(&self, mut entry: Entry<Arc<Counter>>) {
        let mut entries = self.ended.lock();
        // Followers ask for what is after the last time that they have seen.
        if let Some(last) = entries.front() {
            entry.time = entry.time.max(last.time + Duration::from_nanos(1));
        }
        entries.truncate(KEPT - 1);
        entries.push_front(entry);
    }

    /// Returns the key for [`Self::end_wait`].
    pub fn begin_wait(&self, entry: Entry<Arc<Counter>>) -> u64 {
        let mut waiting = self.waiting.lock();
        let key = waiting.last_key_value().map_or(0, |(last, _)| last + 1);
        entry.route.waiting.fetch_add(1, Relaxed);
        waiting.insert(key, Wait { since: Instant::now(), entry });
        key
    }

    pub fn end_wait(&self, key: u64) {
        if let Some(wait) = self.waiting.lock().remove(&key) {
            wait.entry.route.waiting.fetch_sub(1, Relaxed);
        }
    }

    /// Returns the selected entries, the newest first.
    pub fn read(&self, wanted: &Selection) -> Vec<Entry> {
        let mut entries = Vec::new();
        if wanted.sample {
            let waiting = self.waiting.lock();
            entries = wanted
                .select(waiting.values().map(|wait| (&wait.entry, SLOW + wait.since.elapsed())));
        }
        let ended = self.ended.lock();
        let recent = ended.iter().take_while(|entry| Some(entry.time) > wanted.after);
        entries.extend(wanted.select(recent.map(|entry| (entry, entry.duration))));
        entries
    }
}

impl Selection {
    /// Each entry comes with its present duration.
    fn select<'a>(
        &self,
        entries: impl Iterator<Item = (&'a Entry<Arc<Counter>>, Duration)>,
    ) -> Vec<Entry> {
        let mut taken = HashMap::<_, usize>::new();
        let mut take = |key, limit| {
            let count = taken.entry(key).or_default();
            *count += 1;
            *count <= limit
        };
        let selected = entries.filter(|(entry, _)| {
            let route = Arc::as_ptr(&entry.route);
            entry.status >= self.min_status
                && (self.routes.is_empty() || self.routes.contains(&entry.route.name))
                && (!self.sample
                    || take((route, Some(entry.client)), SAMPLE_OF_CLIENT)
                        && take((route, None), SAMPLE_OF_ROUTE))
        });
        let named = selected.take(self.tail).map(|(entry, duration)| Entry {
            time: entry.time,
            route: entry.route.name.clone(),
            task: entry.task.as_ref().map(|task| task.name.clone()),
            client: entry.client,
            line: entry.line.replace(char::is_control, "?"),
            status: entry.status,
            duration,
        });
        named.collect()
    }
}
