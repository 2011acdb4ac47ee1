//! Results of identified writes, which their retries get.

use std::{sync::Arc, time::Duration};

use super::{Recorded, Rule, State};
use crate::{command::Outcome, id::RequestId, rejected::Rejected, request::Named, time::Time};

/// Number of results from which old ones are dropped.
const REQUESTS_MAX: usize = 4_096;
/// The same for recent ones.
const RECENT_MAX: usize = 16 * REQUESTS_MAX;
/// Age up to which a result is recent; callers retry for seconds.
const RECENT: Duration = Duration::from_secs(120);
/// Age at which a result is dropped even among the newer half.
const REQUEST_KEPT: Duration = Duration::from_secs(600);

impl State {
    /// Returns the result of an earlier write with this ID, if it is still kept.
    pub fn recorded(&self, request: &RequestId) -> Option<&Outcome> {
        self.requests.get(request).map(|recorded| &recorded.outcome)
    }

    /// Returns the time of an earlier write with this ID, if it is still kept.
    pub fn recorded_at(&self, request: &RequestId) -> Option<Time> {
        self.requests.get(request).map(|recorded| recorded.at)
    }

    /// Returns the result for a write whose ID is already known: the first result if the request is
    /// the same, an error if it differs.
    pub fn repeated(&self, named: &Named) -> Option<Outcome> {
        let first = self.requests.get(&named.id)?;
        let other = first.digest.zip(named.digest).is_some_and(|(first, now)| first != now);
        Some(match other {
            true => Outcome { results: vec![Err(Rejected::OtherRequest)] },
            false => first.outcome.clone(),
        })
    }

    pub(super) fn record(&mut self, named: Named, outcome: Outcome) {
        let size = self.requests.size();
        if size >= REQUESTS_MAX && size.is_multiple_of(REQUESTS_MAX) {
            self.drop_old_requests();
        }
        let recorded = Recorded { at: self.now, outcome, digest: named.digest };
        self.requests.insert_mut(named.id, Arc::new(recorded));
    }

    /// Drops expired results, and the older half as far as that is not recent.
    fn drop_old_requests(&mut self) {
        let mut by_age: Vec<_> =
            self.requests.iter().map(|(request, kept)| (kept.at, request.clone())).collect();
        by_age.sort();
        let now = self.now;
        let half = by_age.len() / 2;
        let keeps_recent = self.follows(Rule::RecentResultsAreKept) && by_age.len() < RECENT_MAX;
        for (index, (at, request)) in by_age.into_iter().enumerate() {
            let is_spared = keeps_recent && now.since(at) < RECENT;
            if (index < half && !is_spared) || now.since(at) > REQUEST_KEPT {
                self.requests.remove_mut(&request);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: usize) -> RequestId {
        RequestId::new(&format!("{number:016}")).unwrap()
    }

    /// Returns a state that has recorded `count` writes, one in each `interval` of milliseconds.
    fn after_writes(count: usize, interval: u64) -> State {
        let mut state = State::default();
        for number in 0..count {
            state.now = Time(number as u64 * interval);
            state.record(id(number).into(), Outcome { results: Vec::new() });
        }
        state
    }

    #[test]
    fn recent_results_outlast_a_burst_up_to_a_limit() {
        assert!(after_writes(3 * REQUESTS_MAX, 1).recorded(&id(0)).is_some());
        let full = after_writes(RECENT_MAX + 1, 1);
        assert_eq!(full.requests.size(), RECENT_MAX / 2 + 1);
    }

    #[test]
    fn quiet_cluster_keeps_few_results() {
        assert!(after_writes(3 * REQUESTS_MAX, 1_000).requests.size() <= REQUESTS_MAX);
    }
}
