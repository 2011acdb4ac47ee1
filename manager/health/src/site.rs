//! Judges a route by the requests of its visitors, and by probes when those give cause.

mod episode;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use episode::Episode;
use weft_model::{TaskId, Time};

use crate::{
    Severity,
    request::{Experience, Outcome, Request, Share},
};

const WINDOW: Duration = Duration::from_secs(60);
const WINDOW_MAX: usize = 300;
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
    /// Takes the requests since the last call, the oldest first, and all that wait.
    pub fn observe(&mut self, requests: Vec<Request>, now: Time) {
        self.window.retain(|recent| {
            now.since(recent.at) < WINDOW && recent.request.outcome() != Outcome::Waiting
        });
        let mut has_new_failure = false;
        for request in requests {
            let has_failed = self.experience.has_failed(&request);
            has_new_failure |= has_failed;
            if has_failed || self.experience.is_slow(&request) {
                self.suspect = Some(request.clone());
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

    fn learn(&mut self, request: &Request) {
        if request.is_answered() {
            self.experience.learn(request);
            if request.status < 400 {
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
        for Recent { request, has_failed, .. } in &self.window {
            // A crawler finds many pages that have always failed.
            let counts = !has_failed
                || self.experience.knows_client_on_page(request)
                || clients.len() >= STRANGERS_MIN
                    && (self.experience.knows_page(request) || strangers.insert(&request.client));
            if counts {
                share.add(request, *has_failed);
                failures.extend(has_failed.then_some(request));
            }
        }
        if failures.len() < FAILURES_MIN || share.value() < FAILING {
            return;
        }
        let is_new = self.episode.is_none();
        let episode = self.episode.get_or_insert_default();
        episode.describe(&failures, self.window.len());
        if is_new {
            for recent in self.window.iter().skip_while(|recent| !recent.has_failed) {
                episode.add(&recent.request, recent.has_failed, recent.at);
            }
        }
        episode.is_outage = share.value() >= DOWN;
    }

    fn end_if_healed(&mut self) {
        if self.episode.take_if(|episode| episode.is_healed()).is_some() {
            self.window.clear();
        }
    }

    pub fn needs_probe(&self, now: Time) -> bool {
        !self.failed_probes.is_empty()
            || self.episode.as_ref().is_some_and(|episode| episode.shows_in_probes)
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
        self.has_served_since_probe = false;
        if let Some(episode) = &mut self.episode {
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
        let may_be_long_poll =
            self.suspect.as_ref().is_some_and(|request| request.outcome() == Outcome::Waiting);
        let last = self.window.back().filter(|recent| recent.has_failed);
        is_known
            || still_fails
            || self.served_by.is_none() && !may_be_long_poll
            || last.is_some_and(|recent| self.experience.knows_page(&recent.request))
    }

    /// Notes that the service has no task to ask. Its own problem says so.
    pub fn observe_no_tasks(&mut self) {
        self.episode.iter_mut().for_each(|episode| episode.add_probe(false));
    }

    pub fn was_served_by(&self, spec_version: u64) -> bool {
        self.served_by >= Some(spec_version)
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
