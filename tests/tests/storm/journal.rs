//! The record of a storm: what the test did, every request, and when requests were allowed to fail.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

/// How long before an outage a request may have begun that the outage breaks.
const IN_FLIGHT: Duration = Duration::from_secs(2);
/// Requests in a row that must succeed to end an outage: four of each kind through each host.
const STREAK: usize = 24;
/// Failures that are closer together share a line of the time line.
const GAP: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A commit in the database.
    Order,
    /// A request that needs the cache, but not the database.
    Visit,
}

#[derive(Clone, Debug)]
pub enum Outcome {
    /// With the body of the answer.
    Served(String),
    /// Served after the proxy had to try again, with the status of each attempt.
    Repeated(String),
    Failed(String),
}

/// Failures that an outage excuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Excuse {
    /// A node is lost, and the others have not yet taken over.
    AllRequests,
    /// This host is away.
    RequestsTo(usize),
    /// The database is down.
    Orders,
    /// A task fails while it serves. The request must succeed all the same.
    RepeatedAttempts,
}

struct Request {
    kind: Kind,
    host: usize,
    began: Duration,
    end: Option<(Duration, Outcome)>,
}

struct Outage {
    excuse: Excuse,
    from: Duration,
    until: Option<Duration>,
}

impl Outage {
    fn covers(&self, request: &Request) -> bool {
        let concerned = match self.excuse {
            Excuse::AllRequests => true,
            Excuse::RequestsTo(host) => request.host == host,
            Excuse::Orders => request.kind == Kind::Order,
            Excuse::RepeatedAttempts => matches!(request.end, Some((_, Outcome::Repeated(_)))),
        };
        concerned
            && request.began + IN_FLIGHT >= self.from
            && request.end.as_ref().is_none_or(|(ended, _)| *ended >= self.from)
            && self.until.is_none_or(|until| request.began < until)
    }
}

#[derive(Default)]
struct Record {
    notes: Vec<(Duration, String)>,
    requests: Vec<Request>,
    outages: Vec<Outage>,
}

impl Record {
    /// Returns the requests that were not served at once, with the reason and whether an outage
    /// excuses them.
    fn failures(&self) -> impl Iterator<Item = (&Request, String, bool)> {
        self.requests.iter().filter_map(|request| {
            let reason = match &request.end.as_ref()?.1 {
                Outcome::Served(_) => return None,
                Outcome::Repeated(attempts) => format!("the proxy got {attempts}"),
                Outcome::Failed(error) => error.clone(),
            };
            Some((request, reason, self.outages.iter().any(|outage| outage.covers(request))))
        })
    }
}

pub struct Journal {
    start: Instant,
    record: Mutex<Record>,
}

impl Journal {
    pub fn new() -> Self {
        Self { start: Instant::now(), record: Mutex::default() }
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn now(&self) -> Duration {
        self.start.elapsed()
    }

    pub fn note(&self, text: impl Into<String>) {
        self.record().notes.push((self.now(), text.into()));
    }

    /// Records the beginning of a request, and returns its ID.
    pub fn begin(&self, kind: Kind, host: usize) -> usize {
        let requests = &mut self.record().requests;
        requests.push(Request { kind, host, began: self.now(), end: None });
        requests.len() - 1
    }

    pub fn end(&self, id: usize, outcome: Outcome) {
        self.record().requests[id].end = Some((self.now(), outcome));
    }

    pub fn excuse(&self, excuse: Excuse) {
        self.record().outages.push(Outage { excuse, from: self.now(), until: None });
    }

    /// Ends these outages at the first streak of served requests after `since`. Requests that
    /// other outages cover do not count.
    pub fn recover(&self, excuses: &[Excuse], since: Duration) -> Result<(), String> {
        let Record { requests, outages, .. } = &mut *self.record();
        let open = outages.iter_mut().filter(|outage| outage.until.is_none());
        let (ending, lasting): (Vec<_>, Vec<_>) = open.partition(|it| excuses.contains(&it.excuse));
        let counts = |request: &&Request| {
            request.began >= since && !lasting.iter().any(|outage| outage.covers(request))
        };
        let counted: Vec<&Request> = requests.iter().filter(counts).collect();
        let served = |request: &&Request| matches!(request.end, Some((_, Outcome::Served(_))));
        let streak = counted.windows(STREAK).find(|streak| streak.iter().all(served));
        let until = streak.ok_or(format!("no {STREAK} requests in a row are served"))?[0].began;
        for outage in ending {
            outage.until = Some(until);
        }
        Ok(())
    }

    /// Returns the number of failed requests that no outage excuses.
    pub fn unexcused(&self) -> usize {
        self.record().failures().filter(|(.., excused)| !excused).count()
    }

    /// Returns the IDs of the orders whose commit the shop has acknowledged.
    pub fn commits(&self) -> BTreeSet<usize> {
        let committed = |request: &Request| {
            request.kind == Kind::Order
                && matches!(request.end, Some((_, Outcome::Served(_) | Outcome::Repeated(_))))
        };
        let record = self.record();
        (0..record.requests.len()).filter(|id| committed(&record.requests[*id])).collect()
    }

    /// Returns the host names of the tasks that have served requests after `since`.
    pub fn servers(&self, since: Duration) -> BTreeSet<String> {
        let server = |request: &Request| match &request.end {
            Some((_, Outcome::Served(task))) if request.began >= since => Some(task.clone()),
            _ => None,
        };
        self.record().requests.iter().filter_map(server).collect()
    }

    /// Formats the record with one line for each note, end of an outage and run of failures.
    pub fn time_line(&self) -> String {
        let commits = self.commits().len();
        let record = self.record();
        let mut lines = record.notes.clone();
        for Outage { excuse, from, until } in &record.outages {
            lines.push((*from, format!("  excused from here: {excuse:?}")));
            lines.extend(until.map(|until| (until, format!("  excused up to here: {excuse:?}"))));
        }
        for wanted in [true, false] {
            let failures: Vec<_> = record.failures().filter(|it| it.2 == wanted).collect();
            for run in failures.chunk_by(|a, b| b.0.began - a.0.began < GAP) {
                let (first, last) = (run[0].0.began, run[run.len() - 1].0.began);
                let verdict = if wanted { "excused" } else { "NOT EXCUSED" };
                let span = last - first;
                lines.push((first, format!("  {} failed in {span:.1?}, {verdict}", run.len())));
                for (request, reason, _) in run.iter().take(if wanted { 0 } else { 5 }) {
                    let Request { kind, host, began, end } = request;
                    let took = end.as_ref().map_or(Duration::ZERO, |(ended, _)| *ended - *began);
                    lines.push((*began, format!("    {kind:?} to n{host}, {took:.1?}: {reason}")));
                }
            }
        }
        lines.sort_by_key(|(time, _)| *time);
        let mut text = String::new();
        for (time, line) in lines {
            let _ = writeln!(text, "{:6.1}  {line}", time.as_secs_f64());
        }
        let (requests, failed) = (record.requests.len(), record.failures().count());
        text + &format!("{requests} requests, {failed} failed or repeated, {commits} commits")
    }
}
