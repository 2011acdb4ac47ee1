//! Judges a route by the requests of its visitors, and by probes when those give cause.

mod episode;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use episode::Episode;
use weft_model::{ServiceId, TaskId, Time};

use crate::{
    Severity,
    request::{Experience, Outcome, Request, Share},
};

const WINDOW: Duration = Duration::from_secs(60);
const WINDOW_MAX: usize = 300;
/// A quiet site keeps this many requests for this long.
const QUIET_REQUESTS: usize = 10;
const QUIET_WINDOW: Duration = Duration::from_secs(15 * 60);
/// Number of failures in a row from which one page is broken, however small its share.
const PAGE_FAILURES_MIN: usize = 5;
/// Time for all edges to learn of another target.
const REROUTING: Duration = Duration::from_secs(2);
/// Number of failures, and their share of the observations, from which a route fails.
const FAILURES_MIN: usize = 3;
const FAILING: f64 = 0.1;
const DOWN: f64 = 0.75;
/// Number of clients that must fail on pages that have never worked for them.
const STRANGERS_MIN: usize = 3;
/// Shortest time from a probe that has passed to the next.
const PROBE_PAUSE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Site {
    experience: Experience,
    window: VecDeque<Recent>,
    episode: Option<Episode>,
    /// The newest spec version that has served a page.
    served_by: Option<u64>,
    /// The service and its port.
    target: Option<(ServiceId, u16)>,
    /// The time of a change of the target, until a page is served there.
    rerouted: Option<Time>,
    /// Whether a visitor has given up since the last probe.
    has_lost_visitor: bool,
    /// The last request that gave cause for a probe, since the last one.
    suspect: Option<Request>,
    probed: Time,
    probes: usize,
    failed_probes: Vec<Request>,
    has_served_since_probe: bool,
}

struct Recent {
    at: Time,
    request: Request,
    has_failed: bool,
}

impl Site {
    /// Returns a route with the problem that an earlier leader has reported in these words.
    pub fn inherited(text: &str) -> Self {
        let mut site = Self::default();
        if let Some(failed) = Request::named_in(text) {
            site.experience.learn(&failed);
            site.episode = Some(Episode::inherited(&failed));
        }
        site
    }

    pub fn observe_target(&mut self, target: (ServiceId, u16), now: Time) {
        if self.target.replace(target).is_some_and(|before| before != target) {
            self.rerouted = Some(now);
        }
    }

    /// Takes the requests since the last call, the oldest first, and all that wait.
    pub fn observe(&mut self, requests: Vec<Request>, now: Time) {
        self.window.retain(|recent| {
            now.since(recent.at) < QUIET_WINDOW && recent.request.outcome() != Outcome::Waiting
        });
        let old = self.window.iter().take_while(|recent| now.since(recent.at) >= WINDOW).count();
        self.window.drain(..old.min(self.window.len().saturating_sub(QUIET_REQUESTS)));
        let mut has_new_failure = false;
        for request in requests {
            // While the first page hangs too, a very late answer is no long poll, and no recovery.
            if request.is_answered()
                && !self.failed_probes.is_empty()
                && self.experience.is_overdue(&request)
            {
                continue;
            }
            self.experience.follow_family(&request);
            let has_failed = self.experience.has_failed(&request);
            has_new_failure |= has_failed;
            if has_failed || self.experience.is_slow(&request) {
                self.suspect = Some(request.clone());
                // The check of a new route sends HEAD, and has little patience.
                self.has_lost_visitor |=
                    request.outcome() == Outcome::Abandoned && !request.page.starts_with("HEAD ");
            }
            self.learn(&request);
            if has_failed || request.is_answered() {
                self.episode.iter_mut().for_each(|episode| episode.add(&request, has_failed, now));
                self.window.push_back(Recent { at: now, request, has_failed });
            }
        }
        self.window.drain(..self.window.len().saturating_sub(WINDOW_MAX));
        if has_new_failure {
            self.weigh_failures();
        }
        self.end_if_healed();
    }

    /// Remembers a request if it has worked.
    pub fn learn(&mut self, request: &Request) {
        if request.is_answered() {
            self.experience.learn(request);
            if request.status < 400 {
                if self.rerouted.take_if(|at| request.time.since(*at) > REROUTING).is_some() {
                    // Another service counts its versions anew.
                    self.served_by = None;
                }
                self.served_by = self.served_by.max(request.spec_version.or(Some(0)));
                self.has_served_since_probe = true;
            }
        }
    }

    fn failures(&self) -> impl Iterator<Item = &Request> {
        self.window.iter().filter(|recent| recent.has_failed).map(|recent| &recent.request)
    }

    fn weigh_failures(&mut self) {
        let clients = BTreeSet::from_iter(self.failures().map(|request| &request.client));
        let mut strangers = BTreeSet::new();
        let mut share = Share::default();
        let mut failures = Vec::new();
        let mut last_failure = Time::default();
        let mut in_a_row = BTreeMap::<String, usize>::new();
        for Recent { request, has_failed, at } in &self.window {
            // A crawler finds many pages that have always failed.
            let counts = !has_failed
                || self.experience.vouches_for(request)
                || clients.len() >= STRANGERS_MIN
                    && (self.experience.knows_page(request) || strangers.insert(&request.client));
            if counts {
                share.add(request, *has_failed);
                if *has_failed {
                    failures.push(request);
                    last_failure = *at;
                }
                let count = in_a_row.entry(self.experience.scope(request)).or_default();
                *count = if *has_failed { *count + 1 } else { 0 };
            }
        }
        if share.value() < FAILING {
            failures
                .retain(|request| in_a_row[&self.experience.scope(request)] >= PAGE_FAILURES_MIN);
        }
        if failures.len() < FAILURES_MIN {
            return;
        }
        let is_new = self.episode.is_none();
        let episode = self.episode.get_or_insert_default();
        episode.describe(&failures, self.window.len(), &self.experience);
        if is_new {
            for recent in self.window.iter().skip_while(|recent| !recent.has_failed) {
                episode.add(&recent.request, recent.has_failed, recent.at);
            }
        }
        episode.is_outage = share.value() >= DOWN;
        // Also on other pages than those that began the episode.
        episode.last_failure = episode.last_failure.max(last_failure);
    }

    fn end_if_healed(&mut self) {
        if self.episode.take_if(|episode| episode.is_healed()).is_some() {
            self.window.clear();
        }
    }

    pub fn needs_probe(&self, now: Time) -> bool {
        !self.failed_probes.is_empty()
            || self.episode.as_ref().is_some_and(Episode::shows_in_probes)
            || self.suspect.is_some()
                && (now.since(self.probed) >= PROBE_PAUSE || now < self.probed)
    }

    /// Returns whether a probe should include this task before others.
    pub fn suspects(&self, task: TaskId) -> bool {
        self.failed_probes.iter().chain(&self.suspect).any(|request| request.task == Some(task))
    }

    /// Takes the answers of tasks to a request for the first page.
    pub fn observe_probes(&mut self, probes: &[Request], now: Time) {
        if probes.is_empty() {
            return;
        }
        for probe in probes.iter().filter(|probe| probe.is_answered()) {
            self.learn(probe);
        }
        self.failed_probes =
            probes.iter().filter(|probe| self.is_evidence(probe)).cloned().collect();
        self.probes = probes.len();
        self.probed = now;
        self.suspect = None;
        self.has_lost_visitor = false;
        self.has_served_since_probe = false;
        if let Some(episode) = &mut self.episode {
            episode.compare_with(&probes[0]);
            episode.add_probe(self.failed_probes.is_empty());
        }
        self.end_if_healed();
    }

    /// The first page of an API may fail or wait by design.
    fn is_evidence(&self, probe: &Request) -> bool {
        let is_known = self.experience.knows_page(probe);
        if probe.outcome() != Outcome::Error && !self.experience.is_slow(probe) {
            return is_known && probe.outcome() == Outcome::Unsupported;
        }
        let still_fails = !self.failed_probes.is_empty() && !self.has_served_since_probe;
        let may_be_slow = probe.is_unanswered() && !self.has_lost_visitor;
        let last = self.window.back().filter(|recent| recent.has_failed);
        is_known
            || still_fails
            || (self.served_by.is_none() || self.rerouted.is_some()) && !may_be_slow
            || self.has_lost_visitor
                && probe.is_unanswered()
                && self.suspect.as_ref().is_some_and(|request| request.page != probe.page)
            || last.is_some_and(|recent| self.experience.knows_page(&recent.request))
    }

    /// Notes that the service has no task to ask. Its own problem says so.
    pub fn observe_no_tasks(&mut self) {
        self.episode.iter_mut().for_each(|episode| episode.add_probe(false));
    }

    pub fn was_served_by(&self, spec_version: u64) -> bool {
        self.served_by >= Some(spec_version) && self.rerouted.is_none()
    }

    /// Returns the severity, and the words that follow the URL. `spec_version` is that of the service.
    pub fn judge(&self, spec_version: u64, now: Time) -> Option<(Severity, String)> {
        let of_visitors = self.episode.as_ref().map(|episode| episode.judge(spec_version, now));
        let Some(probe) = self.failed_probes.first() else { return of_visitors };
        let failed = self.failed_probes.len();
        let severity = if failed == self.probes { Severity::Critical } else { Severity::Warning };
        Some(match of_visitors.filter(|(severity, _)| *severity >= Severity::Warning) {
            // A probe also fails by chance where only some requests do.
            Some(found) if self.episode.as_ref().is_some_and(Episode::is_partial) => found,
            Some((other, text)) => (severity.max(other), text),
            None => {
                let how = if probe.status >= 500 { "answered with 5xx" } else { "did not answer" };
                (
                    severity,
                    format!("{how} at {failed} of {} tasks: {}", self.probes, probe.failure_text()),
                )
            }
        })
    }
}
