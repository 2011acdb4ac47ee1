//! Requests as evidence. One client on one page is one observation, however often it asks.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher as _},
    time::Duration,
};

use weft_model::{TaskId, Time};
use weft_proto::convert::route::ABANDONED;

/// A client that leaves sooner has changed its mind.
const IMPATIENT: Duration = Duration::from_millis(900);
/// Time after which a request that still waits has failed, if its page is usually quick.
const OVERDUE: Duration = Duration::from_secs(10);
/// Most pages, and most observations, that are remembered.
pub(crate) const KEPT: usize = 4096;

#[derive(Clone, Debug)]
pub struct Request {
    /// On the clock of the edge.
    pub time: Time,
    pub client: String,
    /// Method, host and path.
    pub page: String,
    /// The task and its spec version, unless it has ended.
    pub task: Option<TaskId>,
    pub spec_version: Option<u64>,
    pub status: u32,
    pub duration: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Answered,
    Error,
    Abandoned,
    Waiting,
    /// The task does not speak the method or the protocol.
    Unsupported,
}

impl Request {
    pub(crate) fn outcome(&self) -> Outcome {
        match self.status {
            0 => Outcome::Waiting,
            1 | 501 | 505 => Outcome::Unsupported,
            ABANDONED => Outcome::Abandoned,
            500.. => Outcome::Error,
            _ => Outcome::Answered,
        }
    }

    pub(crate) fn is_answered(&self) -> bool {
        self.outcome() == Outcome::Answered
    }

    pub(crate) fn is_unanswered(&self) -> bool {
        matches!(self.outcome(), Outcome::Abandoned | Outcome::Waiting)
    }

    pub(crate) fn observation(&self) -> u64 {
        digest((&self.client, &self.page))
    }

    /// Says how it has failed.
    pub(crate) fn failure_text(&self) -> String {
        match self.status {
            500.. => format!("{} gets {}", self.page, self.status),
            _ => format!("{} gets no answer", self.page),
        }
    }
}

pub(crate) fn digest(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// What has worked.
#[derive(Default)]
pub(crate) struct Experience {
    /// How long the answer of each page may take. It keeps a long poll from counting as a failure.
    pages: BTreeMap<u64, Duration>,
    observations: BTreeSet<u64>,
}

impl Experience {
    pub fn learn(&mut self, answered: &Request) {
        let page = digest(&answered.page);
        let longest = self.pages.entry(page).or_default();
        *longest = answered.duration.max(longest.mul_f64(0.98));
        self.observations.insert(answered.observation());
        // The newest digest chooses the half to forget, so that no page is always the victim.
        if self.pages.len() > KEPT {
            self.pages.retain(|key, _| digest((key, page)).is_multiple_of(2));
        }
        if self.observations.len() > KEPT {
            self.observations.retain(|key| digest((key, answered.observation())).is_multiple_of(2));
        }
    }

    /// Takes a wait as usual for its page.
    pub fn excuse(&mut self, unanswered: &Request) {
        if let Some(longest) = self.pages.get_mut(&digest(&unanswered.page)) {
            *longest = (2 * unanswered.duration).max(*longest);
        }
    }

    pub fn knows_page(&self, request: &Request) -> bool {
        self.pages.contains_key(&digest(&request.page))
    }

    pub fn knows_client_on_page(&self, request: &Request) -> bool {
        self.observations.contains(&request.observation())
    }

    /// Returns whether a request has waited for longer than any recent answer of its page.
    pub fn is_slow(&self, request: &Request) -> bool {
        let longest = self.pages.get(&digest(&request.page)).copied().unwrap_or_default();
        request.is_unanswered() && request.duration > longest.max(IMPATIENT)
    }

    pub fn has_failed(&self, request: &Request) -> bool {
        match (request.outcome(), self.pages.get(&digest(&request.page))) {
            (Outcome::Error, _) => true,
            (Outcome::Abandoned, Some(_)) => self.is_slow(request),
            (Outcome::Waiting, Some(longest)) => request.duration > OVERDUE.max(2 * *longest),
            _ => false,
        }
    }
}

/// The share of failures among observations.
#[derive(Default)]
pub(crate) struct Share(BTreeMap<u64, Tally>);

#[derive(Default)]
struct Tally {
    requests: u32,
    failures: u32,
}

impl Share {
    pub fn add(&mut self, request: &Request, has_failed: bool) {
        if self.0.len() > KEPT {
            self.0.clear();
        }
        let tally = self.0.entry(request.observation()).or_default();
        tally.requests += 1;
        tally.failures += u32::from(has_failed);
    }

    pub fn has(&self, request: &Request) -> bool {
        self.0.contains_key(&request.observation())
    }

    pub fn value(&self) -> f64 {
        let shares =
            self.0.values().map(|tally| f64::from(tally.failures) / f64::from(tally.requests));
        shares.sum::<f64>() / self.0.len().max(1) as f64
    }
}

#[cfg(test)]
pub(crate) fn example(client: &str, page: &str, status: u32, seconds: u64) -> Request {
    Request {
        time: Time(0),
        client: client.to_owned(),
        page: page.to_owned(),
        task: Some(TaskId::from_bytes([1; 32])),
        spec_version: Some(1),
        status,
        duration: Duration::from_secs(seconds),
    }
}
