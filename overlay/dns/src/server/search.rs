//! Keeps a client's search domains from answering for a name of the cluster.
//!
//! A resolver that gets no records for `db` goes on to `db.corp.example`, where a wildcard may
//! answer. A program may also ask for that host on purpose, with the same bytes. Only the query
//! before tells the two apart.

use std::collections::VecDeque;
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};

use crate::codec::query::Query;
use crate::limits::{SEARCH_QUERIES, SEARCH_TIME};

/// The queries that one client's searches will send next, oldest first.
#[derive(Debug, Default)]
pub(super) struct Searches(Mutex<VecDeque<Expected>>);

#[derive(Debug)]
struct Expected {
    name: String,
    rtype: u16,
    until: Instant,
}

impl Searches {
    /// Expects a query that got no records once more in each search domain.
    pub(super) fn begin(&self, query: &Query<'_>, domains: &[String], now: Instant) {
        let mut expected = self.current(now);
        expected.extend(domains.iter().map(|domain| Expected {
            name: format!("{}.{domain}", query.name),
            rtype: query.rtype,
            until: now + SEARCH_TIME,
        }));
        let excess = expected.len().saturating_sub(SEARCH_QUERIES);
        expected.drain(..excess);
    }

    /// Returns whether a query continues a search, and then no longer expects it.
    pub(super) fn take(&self, query: &Query<'_>, now: Instant) -> bool {
        let mut expected = self.current(now);
        let found = expected.iter().position(|it| it.rtype == query.rtype && it.name == query.name);
        found.and_then(|at| expected.remove(at)).is_some()
    }

    fn current(&self, now: Instant) -> MutexGuard<'_, VecDeque<Expected>> {
        let mut expected = self.0.lock();
        let expired = expected.partition_point(|it| it.until <= now);
        expected.drain(..expired);
        expected
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(name: &str) -> Query<'static> {
        let name = name.to_owned();
        Query { id: 0, flags: 0, question: &[], name, rtype: 1, class: 1, edns: None }
    }

    #[test]
    fn searches_are_forgotten_when_they_are_old_or_too_many() {
        let (searches, domains, now) = (Searches::default(), ["corp".to_owned()], Instant::now());
        for number in 0..=SEARCH_QUERIES {
            searches.begin(&query(&format!("s{number}")), &domains, now);
        }
        assert!(!searches.take(&query("s0.corp"), now));
        assert!(searches.take(&query("s1.corp"), now + SEARCH_TIME / 2));
        assert!(!searches.take(&query("s2.corp"), now + SEARCH_TIME));
    }
}
