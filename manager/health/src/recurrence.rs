//! Finds the problems that keep coming back, although none of their occurrences lasts.

use std::{collections::BTreeMap, time::Duration};

use weft_model::Time;

use crate::{Problem, Severity, problem::span};

const TIMES: usize = 3;
const WITHIN: Duration = Duration::from_secs(30 * 60);
/// Shortest absence that separates two occurrences.
const GAP: Duration = Duration::from_secs(12);

#[derive(Default)]
pub struct Recurrence(BTreeMap<String, Series>);

struct Series {
    onsets: Vec<Time>,
    last_seen: Time,
    latest: Problem,
}

impl Recurrence {
    /// Takes the present problems every few seconds, and returns further ones.
    pub fn review(&mut self, problems: &[Problem], now: Time) -> Vec<Problem> {
        for problem in problems.iter().filter(|problem| problem.may_recur && problem.needs_action())
        {
            let mut onsets = vec![now];
            if let Some(series) = self.0.remove(&problem.key()) {
                onsets = series.onsets;
                onsets.extend((now.since(series.last_seen) > GAP).then_some(now));
                onsets.retain(|onset| now.since(*onset) < WITHIN);
            }
            self.0
                .insert(problem.key(), Series { onsets, last_seen: now, latest: problem.clone() });
        }
        self.0.retain(|_, series| now.since(series.last_seen) < WITHIN);
        self.0.values().filter_map(|series| series.judge(now)).collect()
    }
}

impl Series {
    fn judge(&self, now: Time) -> Option<Problem> {
        let longest_gap =
            self.onsets.array_windows().map(|[earlier, later]| later.since(*earlier)).max()?;
        if self.onsets.len() < TIMES || now.since(self.last_seen) > 2 * longest_gap {
            return None;
        }
        let Problem { subject, cause, text, hint, .. } = &self.latest;
        let text = format!(
            "{subject} has failed {} times in {}; the last time: {text}",
            self.onsets.len(),
            span(now.since(self.onsets[0]))
        );
        let problem =
            subject.problem(&format!("recurring-{cause}"), Severity::Warning, text, hint.clone());
        Some(Problem { patience: Duration::ZERO, ..problem })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Subject;

    #[test]
    fn third_short_outage_is_a_problem_until_two_more_have_stayed_away() {
        let outage = Subject::new("node", "n2").problem(
            "away",
            Severity::Critical,
            String::new(),
            String::new(),
        );
        let outage = [Problem { may_recur: true, ..outage }];
        let mut recurrence = Recurrence::default();
        let reported = Vec::from_iter((0..600).step_by(5).filter(|second| {
            let present = if *second < 180 && second % 60 < 10 { &outage[..] } else { &[] };
            !recurrence.review(present, Time(second * 1000)).is_empty()
        }));
        assert_eq!(reported, Vec::from_iter((120..250).step_by(5)));
    }
}
