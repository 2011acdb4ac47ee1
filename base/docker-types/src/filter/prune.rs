//! The filters of every `prune`.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::{FilterError, Filters, SPARED};
use crate::{protobuf::ProtoTimestamp, text::time::timestamp, values};

/// Selects the objects to remove. Each `label!` and `until` protects by itself.
#[derive(Debug)]
pub struct PruneFilter {
    filters: Filters,
    until: Option<Timestamp>,
}

impl PruneFilter {
    /// Parses the filters. Those with `other_keys` are left to the caller.
    pub fn new(
        given: &[(String, String)],
        other_keys: &[&str],
        now: Timestamp,
    ) -> Result<Self, FilterError> {
        let filters = Filters::new(given, &[&["label", SPARED, "until"], other_keys].concat())?;
        filters.check("until", values::since)?;
        let until = filters.all("until").flat_map(values::since).map(|it| it.at(now)).min();
        Ok(Self { filters, until })
    }

    pub fn matches(
        &self,
        labels: &BTreeMap<String, String>,
        created: Option<ProtoTimestamp>,
    ) -> bool {
        let created = created.as_ref().and_then(timestamp);
        self.filters.labels("label", labels)
            && !self.filters.spares(labels)
            && self.until.is_none_or(|until| created.is_some_and(|created| created < until))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earliest_time_counts_and_an_unknown_age_protects() {
        let given = [("until", "1h"), ("until", "9000"), ("all", "true")];
        let given = given.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let now = Timestamp::from_second(10_000).unwrap();
        let filter = PruneFilter::new(&given, &["all"], now).unwrap();
        let created = |seconds| Some(ProtoTimestamp { seconds, nanos: 0 });
        let found = [created(6_399), created(6_400), None];
        assert_eq!(found.map(|it| filter.matches(&BTreeMap::new(), it)), [true, false, false]);
        assert!(PruneFilter::new(&given, &[], now).is_err());
    }
}
