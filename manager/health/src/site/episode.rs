//! A time in which the visitors of a route fail. It ends when the pages that have failed work again.

use std::{collections::BTreeSet, time::Duration};

use weft_model::Time;

use crate::{
    Severity,
    request::{Experience, KEPT, Request, digest},
};

/// Times without a request to these pages after which their state is unknown, and then only a note.
const UNKNOWN_AFTER: Duration = Duration::from_secs(15);
const NOTE_AFTER: Duration = Duration::from_secs(3600);
/// The successes in a row that end it, as a multiple of those between two failures.
const PROOF: u64 = 8;
const PROOF_MAX: u64 = 80;

#[derive(Default)]
pub(super) struct Episode {
    pages: BTreeSet<u64>,
    failures: u64,
    /// The successes before the last failure, and after it.
    successes: u64,
    run: u64,
    pub last_failure: Time,
    failed_version: Option<u64>,
    text: String,
    pub is_outage: bool,
    /// Whether a probe has failed too, and whether the last one has passed.
    has_failed_probe: bool,
    has_passed_probe: bool,
    /// Whether the pages have failed while probes passed. A restart in between does not repair them.
    is_beyond_probes: bool,
    is_inherited: bool,
}

impl Episode {
    /// Goes on with the failure that an earlier leader has reported.
    pub fn inherited(failed: &Request) -> Self {
        let family = failed.has_id().then(|| failed.family());
        Self {
            pages: family.iter().chain([&failed.page]).map(digest).collect(),
            text: format!("has failed: {} gets no good answer", failed.page),
            is_inherited: true,
            is_beyond_probes: true,
            ..Self::default()
        }
    }

    /// Returns whether probes can show the end.
    pub fn shows_in_probes(&self) -> bool {
        self.has_failed_probe && !self.is_beyond_probes
    }

    /// An inherited failure of the probed page counts as that of a probe.
    pub fn compare_with(&mut self, probe: &Request) {
        if std::mem::take(&mut self.is_inherited) && self.pages.contains(&digest(&probe.page)) {
            self.has_failed_probe = true;
            self.is_beyond_probes = false;
        }
    }

    pub fn describe(&mut self, failures: &[&Request], requests: usize, experience: &Experience) {
        let Some(last) = failures.last() else { return };
        // The end of a wider outage in between must not pass for the repair of these pages.
        let room = if self.is_beyond_probes { 0 } else { KEPT.saturating_sub(self.pages.len()) };
        self.pages
            .extend(failures.iter().take(room).map(|request| digest(experience.scope(request))));
        let count = failures
            .iter()
            .filter(|request| request.is_unanswered() == last.is_unanswered())
            .count();
        let what = match last.is_unanswered() {
            true => format!("left {count} of {requests} requests unanswered"),
            false => format!("answered {count} of {requests} requests with 5xx"),
        };
        self.text = format!("{what}: {}", last.failure_text());
    }

    pub fn add(&mut self, request: &Request, has_failed: bool, at: Time) {
        if !self.pages.contains(&digest(&request.page))
            && !self.pages.contains(&digest(request.family()))
        {
            return;
        }
        if has_failed {
            self.failures += 1;
            self.successes += std::mem::take(&mut self.run);
            self.last_failure = at;
            self.failed_version = request.spec_version;
            // Without a task, every page fails.
            self.has_failed_probe |= request.task.is_none() && matches!(request.status, 502 | 503);
            self.is_beyond_probes |= self.has_passed_probe && !self.has_failed_probe;
        } else {
            self.run += 1;
        }
    }

    pub fn add_probe(&mut self, has_passed: bool) {
        self.has_failed_probe |= !has_passed;
        self.has_passed_probe = has_passed;
        self.run += u64::from(has_passed && self.shows_in_probes());
    }

    pub fn is_partial(&self) -> bool {
        3 * self.successes > self.failures
    }

    pub fn is_healed(&self) -> bool {
        self.run >= (PROOF * self.successes / self.failures.max(1)).clamp(1, PROOF_MAX)
    }

    pub fn judge(&self, spec_version: u64, now: Time) -> (Severity, String) {
        let silence = now.since(self.last_failure);
        if silence < UNKNOWN_AFTER {
            let severity = if self.is_outage && self.run == 0 {
                Severity::Critical
            } else {
                Severity::Warning
            };
            return (severity, self.text.clone());
        }
        let is_past = silence >= NOTE_AFTER || self.failed_version != Some(spec_version);
        let severity = if is_past { Severity::Note } else { Severity::Unknown };
        (severity, format!("has had too few requests to show that it works since it {}", self.text))
    }
}
