//! Compares the answers of a release with those of the old one. Pure.
//!
//! Each short period is compared by itself (the test of Mantel and Haenszel). In sums over the whole
//! update, a fault that begins late would count mostly against the new tasks.

use weft_proto::v1::RequestCounts as Counts;

/// Number of requests from which a release is judged by its share of errors.
const JUDGED_FROM: u64 = 20;

const ERRORS_MIN: u64 = 5;
/// Number of requests on each side that ends a period.
const PERIOD: u64 = 5;
/// Standard deviations by which the errors must exceed chance. It is high because the counts are
/// small, and are judged again and again.
const DEVIATIONS: f64 = 4.5;

#[derive(Default)]
pub(super) struct Evidence {
    /// The last answers before the first new task.
    baseline: Counts,
    /// The new and the old tasks in the open period.
    period: [Counts; 2],
    /// The old tasks in the last period.
    latest: Counts,
    side_by_side: Comparison,
    alone: Counts,
    /// All answers of the new and the old tasks.
    totals: [Counts; 2],
}

#[derive(Default)]
struct Comparison {
    new: Counts,
    old: Counts,
    /// Errors of the new tasks beyond their share.
    excess: f64,
    variance: f64,
    weight: f64,
}

impl Evidence {
    pub(super) fn add_baseline(&mut self, old: Counts) {
        self.baseline += old;
        self.totals[1] += old;
    }

    pub(super) fn add_side_by_side(&mut self, new: Counts, old: Counts) {
        self.totals[0] += new;
        self.totals[1] += old;
        self.period[0] += new;
        self.period[1] += old;
        if self.period[0].requests == 0 {
            self.period = Default::default();
        } else if self.period.iter().all(|side| side.requests >= PERIOD) {
            let [new, old] = std::mem::take(&mut self.period);
            self.side_by_side.add(new, old);
            self.latest = old;
        }
    }

    /// Adds answers that can only be compared with earlier ones.
    pub(super) fn add_alone(&mut self, new: Counts) {
        self.alone += new;
        self.totals[0] += new;
    }

    /// Returns the rise of the share of errors, which may be chance.
    pub(super) fn rise(&self) -> f64 {
        self.totals[0].error_ratio() - self.totals[1].error_ratio()
    }

    /// Returns the figures of a release whose share of errors is higher by more than `limit`.
    pub(super) fn verdict(&self, limit: f64) -> Option<String> {
        let earlier = [self.latest, self.period[1], self.baseline].into_iter();
        let worst = earlier.max_by(|a, b| a.error_ratio().total_cmp(&b.error_ratio()))?;
        // A site that had no errors, or no visitors, is taken to have worked.
        let requests =
            if worst.errors == 0 { worst.requests.max(JUDGED_FROM) } else { worst.requests };
        let mut over_time = Comparison::default();
        over_time.add(self.alone, Counts { requests, ..worst });
        over_time.old = worst;
        // While the old tasks have no error at all, no common cause needs to be told apart.
        let mut pooled = Comparison::default();
        if let [new, old @ Counts { errors: 0, requests: JUDGED_FROM.., .. }] = self.totals {
            pooled.add(new, old);
        }
        let Comparison { new, old, .. } =
            [&self.side_by_side, &over_time, &pooled].into_iter().find(|it| it.exceeds(limit))?;
        Some(format!(
            "the new release failed {} of {} requests, the old one {} of {}",
            new.errors, new.requests, old.errors, old.requests
        ))
    }
}

impl Comparison {
    fn add(&mut self, new: Counts, old: Counts) {
        let all = new.requests as f64 + old.requests as f64;
        let weight = new.requests as f64 * old.requests as f64 / all;
        let share = (new.errors as f64 + old.errors as f64) / all;
        self.excess += weight * (new.error_ratio() - old.error_ratio());
        self.variance += weight * share * (1.0 - share);
        self.weight += weight;
        self.new += new;
        self.old += old;
    }

    fn exceeds(&self, limit: f64) -> bool {
        self.new.requests >= JUDGED_FROM
            && self.new.errors >= ERRORS_MIN
            && self.excess > limit * self.weight
            && self.excess - 0.5 > DEVIATIONS * self.variance.sqrt()
    }
}

#[cfg(test)]
mod tests {
    use rand::{SeedableRng as _, prelude::*};

    use super::*;

    /// Plays the update of four tasks at 48 requests a second, and returns the look that rejects it.
    /// `errors` has the chances of the new and the old tasks at each look.
    fn play(seed: u64, errors: impl Fn(u64) -> [f64; 2]) -> Option<u64> {
        let (mut random, mut evidence) = (StdRng::seed_from_u64(seed), Evidence::default());
        let mut answers = |requests, chance| {
            let errors = (0..requests).filter(|_| random.random_bool(chance)).count() as u64;
            Counts { requests, errors, client_errors: 0 }
        };
        evidence.add_baseline(answers(2880, errors(0)[1]));
        (0..160).find(|look| {
            let (tasks, [new, old]) = (1 + look / 40, errors(*look));
            match answers(6 * tasks, new) {
                new if tasks == 4 => evidence.add_alone(new),
                new => evidence.add_side_by_side(new, answers(6 * (4 - tasks), old)),
            }
            evidence.verdict(0.05).is_some()
        })
    }

    #[test]
    fn bad_release_is_rejected_in_its_first_slot() {
        assert_eq!(play(0, |_| [1.0, 0.02]), Some(3));
        assert!((0..100).all(|seed| play(seed, |_| [0.3, 0.02]).is_some_and(|look| look < 40)));
        assert!(play(0, |look| [f64::from(look > 120), 0.0]).is_some());
    }

    #[test]
    fn errors_of_both_releases_reject_none() {
        assert!((0..1000).filter_map(|seed| play(seed, |_| [0.02; 2])).count() <= 1);
        assert!((0..120).all(|begin| play(begin, |look| [f64::from(look >= begin); 2]).is_none()));
    }
}
