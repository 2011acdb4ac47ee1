//! Judges a release by comparing its answers with those of the old one.
//!
//! A release fails if its share of failures is higher, if a page that worked fails every time, or if a
//! task keeps failing the probe that the old tasks pass.

mod evidence;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use evidence::Evidence;
use weft_model::{TaskId, Time};
use weft_proto::v1::RequestCounts;

use crate::request::{Experience, KEPT, Outcome, Request, Share, digest};

/// Time for which a page or a probe must keep failing. A program may need some to warm up.
const WARM_UP: Duration = Duration::from_secs(12);
const FAILURES_MIN: u32 = 3;
/// Longest time for which the failures of visitors hold up a release without a verdict.
const DOUBT_MAX: Duration = Duration::from_secs(20);
/// The same for a raised share of failures, which takes more requests to tell from chance.
const RISE_DOUBT_MAX: Duration = Duration::from_secs(45);
/// Most failures of one client that count on pages that have never worked for it.
const STRANGE_MAX: u32 = 2;

/// The tasks that get the requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    OnlyOld,
    SideBySide,
    OnlyNew,
}

#[derive(Default)]
pub struct Trial {
    /// Of the old release.
    experience: Experience,
    /// The pages whose last request to the old release has failed.
    failing_before: BTreeSet<u64>,
    old: Side,
    new: Side,
    evidence: Evidence,
    /// The pages that worked, and now fail.
    pages: BTreeMap<String, Streak>,
    /// The families that worked, and whose last request has failed or is late.
    doubted_families: BTreeSet<String>,
    probes: BTreeMap<(Option<TaskId>, String), Streak>,
    doubted_since: Option<Time>,
    /// The first failure on a page that worked.
    first_failure: Option<Time>,
    last_failure: String,
    pub baseline: Baseline,
}

/// Whether failures of the old tasks excuse those of a new release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Baseline {
    /// The page failed before the release.
    #[default]
    Valid,
    /// Nothing: they have served, and the release has replaced one of their secrets.
    Outdated,
    /// Like that, and another service has yet to get the secret, so the new tasks may fail too.
    InTransit,
}

#[derive(Default)]
struct Side {
    share: Share,
    /// By client.
    strange_failures: BTreeMap<u64, u32>,
    /// The waiting requests that have been counted.
    overdue: BTreeSet<(u64, Time)>,
}

struct Streak {
    since: Time,
    until: Time,
    failures: u32,
    text: String,
}

impl Streak {
    fn after(earlier: Option<Self>, request: &Request, now: Time) -> Self {
        let (since, failures) =
            earlier.map_or((now - request.duration, 0), |streak| (streak.since, streak.failures));
        Self { since, until: now, failures: failures + 1, text: request.failure_text() }
    }

    fn is_proof(&self) -> bool {
        self.failures >= FAILURES_MIN && self.until.since(self.since) >= WARM_UP
    }
}

impl Side {
    /// Returns whether a request has failed, or `None` if it adds nothing to the earlier ones.
    fn weigh(&mut self, request: &Request, experience: &Experience) -> Option<bool> {
        if self.overdue.len() + self.strange_failures.len() > KEPT {
            self.overdue.clear();
            self.strange_failures.clear();
        }
        let has_failed = experience.has_failed(request);
        if !has_failed && !request.is_answered()
            || request.outcome() == Outcome::Waiting
                && !self.overdue.insert((request.observation(), request.time))
        {
            return None;
        }
        if !experience.vouches_for(request) {
            if self.share.has(request) {
                return None;
            }
            if has_failed {
                let failures = self.strange_failures.entry(digest(&request.client)).or_default();
                *failures += 1;
                if *failures > STRANGE_MAX {
                    return None;
                }
            }
        }
        self.share.add(request, has_failed);
        Some(has_failed)
    }
}

fn counts(has_failed: Option<bool>) -> RequestCounts {
    RequestCounts {
        requests: has_failed.is_some().into(),
        errors: (has_failed == Some(true)).into(),
        client_errors: 0,
    }
}

impl Trial {
    /// Takes the visitors' requests since the last call, and all that wait.
    pub fn observe(&mut self, stage: Stage, old: &[Request], new: &[Request], now: Time) {
        let mut of_old = RequestCounts::default();
        for request in old {
            // A task that has ended may be of a release that was taken back.
            if request.task.is_some() || request.is_answered() {
                of_old += counts(self.old.weigh(request, &self.experience));
                self.learn(request);
            }
        }
        let mut of_new = RequestCounts::default();
        for request in new {
            if self.experience.follow_family(request)
                && !self.failing_before.contains(&digest(request.family()))
            {
                self.doubted_families.insert(request.family());
            } else if request.is_answered() {
                self.doubted_families.remove(&request.family());
            }
            of_new += counts(self.weigh_new(request, now));
        }
        self.pages.retain(|page, _| !self.failing_before.contains(&digest(page)));
        match stage {
            Stage::OnlyOld => self.evidence.add_baseline(of_old),
            Stage::SideBySide => self.evidence.add_side_by_side(of_new, of_old),
            Stage::OnlyNew => self.evidence.add_alone(of_new),
        }
        let is_slow = |request| self.has_worked(request) && self.experience.is_slow(request);
        let is_doubtful =
            !self.pages.is_empty() || !self.doubted_families.is_empty() || new.iter().any(is_slow);
        self.doubted_since = self.doubted_since.or(Some(now)).filter(|_| is_doubtful);
    }

    fn learn(&mut self, old: &Request) {
        if old.is_answered() {
            self.experience.learn(old);
            self.failing_before.remove(&digest(&old.page));
            self.failing_before.remove(&digest(old.family()));
        } else if old.is_unanswered() {
            self.experience.excuse(old);
        } else if self.failing_before.len() < KEPT || self.experience.knows_page(old) {
            self.failing_before.extend([digest(&old.page), digest(old.family())]);
        }
    }

    fn has_worked(&self, request: &Request) -> bool {
        self.experience.knows_page(request) && !self.failing_before.contains(&digest(&request.page))
    }

    fn weigh_new(&mut self, request: &Request, now: Time) -> Option<bool> {
        if request.is_answered() {
            self.pages.remove(&request.page);
            self.pages.remove(&request.family());
        } else if !self.experience.knows_page(request)
            && self.failing_before.contains(&digest(&request.page))
        {
            return None;
        }
        let has_failed = self.new.weigh(request, &self.experience)?;
        if has_failed {
            self.last_failure = request.failure_text();
            if self.has_worked(request) {
                let scope = self.experience.scope(request);
                let streak = Streak::after(self.pages.remove(&scope), request, now);
                self.pages.insert(scope, streak);
                self.first_failure.get_or_insert(now);
            }
        }
        Some(has_failed)
    }

    /// Takes one round of probes.
    pub fn observe_probes(&mut self, old: &[Request], new: &[Request], now: Time) {
        // One old task that answers shows that the page can work.
        let (passed, failed): (Vec<_>, Vec<_>) = old.iter().partition(|probe| probe.is_answered());
        self.failing_before.extend(failed.iter().map(|probe| digest(&probe.page)));
        passed.into_iter().for_each(|probe| self.learn(probe));
        let mut earlier = std::mem::take(&mut self.probes);
        if self.baseline == Baseline::InTransit {
            earlier.clear();
        }
        for probe in new {
            let has_failed =
                self.experience.has_failed(probe) || probe.outcome() == Outcome::Unsupported;
            if has_failed && (self.baseline != Baseline::Valid || self.has_worked(probe)) {
                let key = (probe.task, probe.page.clone());
                let streak = Streak::after(earlier.remove(&key), probe, now);
                self.probes.insert(key, streak);
            }
        }
    }

    pub fn fails_probe(&self, task: TaskId) -> bool {
        self.probes.keys().any(|(probed, _)| *probed == Some(task))
    }

    /// Returns whether the release should wait for more evidence.
    pub fn is_in_doubt(&self, limit: f64, now: Time) -> bool {
        let is_recent = self.first_failure.is_some_and(|first| now.since(first) < RISE_DOUBT_MAX);
        !self.probes.is_empty()
            || is_recent && self.evidence.rise() > limit
            || self.doubted_since.is_some_and(|since| now.since(since) < DOUBT_MAX)
    }

    /// Returns why the release has failed. `limit` is the allowed rise of the share of failures.
    pub fn verdict(&self, limit: f64) -> Option<String> {
        let hits_enough = self.new.share.value() > limit;
        if let Some(figures) = self.evidence.verdict(limit).filter(|_| hits_enough) {
            return Some(format!("{figures}: {}", self.last_failure));
        }
        let pages = self.pages.values().filter(|_| hits_enough);
        let streak = pages.chain(self.probes.values()).find(|streak| streak.is_proof())?;
        Some(format!(
            "{} from the new release, {} times in a row; the old one answered it",
            streak.text, streak.failures
        ))
    }
}
