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
/// Number of pages of a family that must fail, with no success in between, to show that all do.
const FAMILY_FAILS: usize = 4;
/// Most pages, and most observations, that are remembered.
pub(crate) const KEPT: usize = 4096;

#[derive(Clone, Debug, Default)]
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

    /// Returns the page with `#` for its IDs, or else `*` for the last of several segments.
    pub(crate) fn family(&self) -> String {
        let mut segments = Vec::from_iter(self.page.split('/'));
        for segment in segments[1..].iter_mut().filter(|segment| is_id(segment)) {
            *segment = "#";
        }
        if !self.has_id()
            && let [_, _, .., last] = &mut segments[..]
        {
            *last = "*";
        }
        segments.join("/")
    }

    pub(crate) fn has_id(&self) -> bool {
        self.page.split('/').skip(1).any(is_id)
    }

    /// Returns a request to the page that a problem names, with [`Self::failure_text`] at its end.
    pub(crate) fn named_in(text: &str) -> Option<Self> {
        let (page, _) = text.rsplit_once(": ")?.1.rsplit_once(" gets ")?;
        Some(Self { page: page.to_owned(), ..Self::default() })
    }

    /// Says how a probe has failed, if it has.
    pub fn probe_failure(&self) -> Option<String> {
        let is_answered = matches!(self.outcome(), Outcome::Answered | Outcome::Unsupported);
        (!is_answered).then(|| self.failure_text())
    }

    /// Says how it has failed.
    pub(crate) fn failure_text(&self) -> String {
        match self.status {
            500.. => format!("{} gets {}", self.page, self.status),
            _ => format!("{} gets no answer", self.page),
        }
    }
}

fn is_id(segment: &str) -> bool {
    segment.bytes().any(|byte| byte.is_ascii_digit())
}

pub(crate) fn digest(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The record of the successful requests to a route, against which failures are judged.
#[derive(Default)]
pub(crate) struct Experience {
    pages: BTreeMap<u64, Pace>,
    observations: BTreeSet<u64>,
    /// The clients of an API seldom ask for one path twice.
    families: BTreeMap<u64, Family>,
}

#[derive(Default)]
struct Family {
    pace: Pace,
    /// The pages that have failed since its last success.
    failing: BTreeSet<u64>,
}

/// How long the recent answers of a page took. It keeps a long poll from counting as a failure.
#[derive(Clone, Copy, Default)]
struct Pace {
    longest: Duration,
    mean: Duration,
}

impl Pace {
    fn add(&mut self, duration: Duration) {
        self.longest = duration.max(self.longest.mul_f64(0.98));
        self.mean = (3 * self.mean + duration) / 4;
    }

    /// One slow answer excuses a long wait, but not for long the visitors who give up.
    fn is_exceeded_by(self, request: &Request) -> bool {
        match request.outcome() {
            Outcome::Abandoned => request.duration > self.longest.min(4 * self.mean).max(IMPATIENT),
            Outcome::Waiting => request.duration > self.longest.max(IMPATIENT),
            _ => false,
        }
    }
}

impl Experience {
    pub fn learn(&mut self, answered: &Request) {
        let page = digest(&answered.page);
        self.pages.entry(page).or_default().add(answered.duration);
        self.observations.insert(answered.observation());
        if answered.status < 400 {
            self.observations.insert(digest((&answered.client, answered.family())));
            self.families.entry(digest(answered.family())).or_default().pace.add(answered.duration);
        }
        // The newest digest chooses the half to forget, so that no page is always the victim.
        if self.pages.len() > KEPT {
            self.pages.retain(|key, _| digest((key, page)).is_multiple_of(2));
        }
        if self.families.len() > KEPT {
            self.families.retain(|key, _| digest((key, page)).is_multiple_of(2));
        }
        if self.observations.len() > KEPT {
            self.observations.retain(|key| digest((key, answered.observation())).is_multiple_of(2));
        }
    }

    /// Follows the failures in a row of a family that has worked. Returns whether this may be one.
    pub fn follow_family(&mut self, request: &Request) -> bool {
        let Some(family) = self.families.get_mut(&digest(request.family())) else { return false };
        let is_suspect = family.pace.is_exceeded_by(request) || request.outcome() == Outcome::Error;
        if request.is_answered() {
            family.failing.clear();
        } else if is_suspect && family.failing.len() < FAMILY_FAILS {
            family.failing.insert(digest(&request.page));
        }
        is_suspect
    }

    fn failing_family(&self, request: &Request) -> Option<&Family> {
        self.families
            .get(&digest(request.family()))
            .filter(|family| family.failing.len() >= FAMILY_FAILS)
    }

    /// Returns what has failed with a request: its page, or its whole family.
    pub fn scope(&self, request: &Request) -> String {
        let is_family =
            self.failing_family(request).is_some() || request.has_id() && !self.knows_page(request);
        if is_family { request.family() } else { request.page.clone() }
    }

    /// Takes a wait as usual for its page.
    pub fn excuse(&mut self, unanswered: &Request) {
        let of_family =
            self.families.get_mut(&digest(unanswered.family())).map(|family| &mut family.pace);
        for pace in self.pages.get_mut(&digest(&unanswered.page)).into_iter().chain(of_family) {
            pace.add(2 * unanswered.duration);
        }
    }

    fn pace(&self, request: &Request) -> Option<Pace> {
        self.pages
            .get(&digest(&request.page))
            .copied()
            .or_else(|| Some(self.failing_family(request)?.pace))
    }

    pub fn knows_page(&self, request: &Request) -> bool {
        self.pace(request).is_some()
    }

    /// Returns whether the request would have worked before, so that each repetition is evidence.
    pub fn vouches_for(&self, request: &Request) -> bool {
        self.observations.contains(&request.observation())
            || self.failing_family(request).is_some()
                && self.observations.contains(&digest((&request.client, request.family())))
    }

    /// Returns whether a request has waited for longer than any recent answer of its page.
    pub fn is_slow(&self, request: &Request) -> bool {
        self.pace(request).unwrap_or_default().is_exceeded_by(request)
    }

    pub fn is_overdue(&self, request: &Request) -> bool {
        self.pace(request).is_some_and(|pace| request.duration > OVERDUE.max(2 * pace.longest))
    }

    pub fn has_failed(&self, request: &Request) -> bool {
        match request.outcome() {
            Outcome::Error => true,
            Outcome::Abandoned => self.knows_page(request) && self.is_slow(request),
            Outcome::Waiting => self.is_overdue(request),
            Outcome::Answered | Outcome::Unsupported => false,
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
