//! Decides what a receiver of alerts has yet to hear.
//!
//! A problem is told when it has lasted, and again whenever it gets worse. Each of these messages is
//! later resolved, but not while the object has another problem that is as bad.

use std::{collections::BTreeMap, time::Duration};

use weft_model::{Time, team::AlertProgress};

use crate::{Problem, Severity};

/// Time without a problem after which it has ended. A task that crashes runs in between.
const CALM: Duration = Duration::from_secs(15);
/// Time at a lower severity after which the higher one has ended.
const EASED: Duration = Duration::from_secs(90);
/// Time for which a problem that was told must be worse.
const WORSE: Duration = Duration::from_secs(10);
/// Time for which a manager that has lost the lead remembers its problems. Two others may each lead
/// meanwhile for too short a time to tell them.
const MEMORY: Duration = Duration::from_secs(90);
/// The open problems must fit into one entry of the log.
const OPEN_MAX: usize = 1_000;

type Level = (Severity, u64);

#[derive(Debug)]
pub struct Item {
    /// The same for a problem, for its end, and for a repetition of either.
    pub id: String,
    pub is_resolved: bool,
    pub subject: String,
    pub cause: String,
    pub severity: Severity,
    pub text: String,
    pub hint: String,
}

/// The recent problems, by their keys.
pub struct Observer {
    /// When this manager last took the lead.
    began: Time,
    seen: BTreeMap<String, Seen>,
}

/// The problems that became due for one receiver, and that it has not accepted yet.
///
/// A receiver that was out of reach thus hears of a problem that has ended meanwhile.
#[derive(Default)]
pub struct Backlog(Vec<Problem>);

struct Seen {
    problem: Problem,
    /// Since when it has been more than a note.
    since: Time,
    level_since: Time,
    last: Time,
}

/// A key of [`AlertProgress::open`]. One without a cause stands for all problems of its subject.
pub struct Told<'a> {
    pub subject: &'a str,
    pub cause: &'a str,
    level: Level,
}

impl<'a> Told<'a> {
    pub fn parse(key: &'a str) -> Self {
        let [extent, severity, cause, subject] = Vec::from_iter(key.rsplitn(4, '#'))[..] else {
            return Self { subject: key, cause: "", level: (Severity::Warning, 0) };
        };
        let severity = if severity == word(Severity::Critical) {
            Severity::Critical
        } else {
            Severity::Warning
        };
        Self { subject, cause, level: (severity, extent.parse().unwrap_or(0)) }
    }

    fn problem_key(&self) -> String {
        format!("{}#{}", self.subject, self.cause)
    }
}

pub fn word(severity: Severity) -> &'static str {
    match severity {
        Severity::Note => "note",
        Severity::Unspecified | Severity::Unknown => "unknown",
        Severity::Warning => "warning",
        Severity::Critical => "critical",
    }
}

fn level(problem: &Problem) -> Level {
    (problem.severity, problem.extent)
}

/// Returns the highest level at which each open problem was told, by the key of the problem.
fn told_levels(progress: &AlertProgress) -> BTreeMap<String, Level> {
    let mut worst = BTreeMap::<String, Level>::new();
    for told in progress.open.keys().map(|key| Told::parse(key)) {
        let known = worst.entry(told.problem_key()).or_default();
        *known = told.level.max(*known);
    }
    worst
}

fn item(key: &str, number: u64, text: String) -> Item {
    let told = Told::parse(key);
    Item {
        id: format!("{number}/{key}"),
        is_resolved: false,
        subject: told.subject.to_owned(),
        cause: told.cause.to_owned(),
        severity: told.level.0,
        text,
        hint: String::new(),
    }
}

impl Observer {
    pub fn new(now: Time) -> Self {
        Self { began: now, seen: BTreeMap::new() }
    }

    /// Continues after an `absence` from the lead, so that frequent elections cannot hold an alert back.
    ///
    /// The absence does not count towards the age of a problem: just after each election, healthy nodes
    /// may be unheard.
    pub fn resume(&mut self, absence: Duration, now: Time) {
        self.began = now;
        if absence >= MEMORY {
            self.seen.clear();
        }
        for seen in self.seen.values_mut() {
            seen.since = seen.since + absence;
            seen.level_since = seen.level_since + absence;
            seen.last = seen.last + absence;
        }
    }

    pub fn observe(&mut self, problems: Vec<Problem>, now: Time) {
        for problem in problems {
            let before =
                self.seen.get(&problem.key()).filter(|seen| seen.problem.severity > Severity::Note);
            let since = before.map_or(now, |seen| seen.since);
            let level_since = before
                .filter(|seen| level(&seen.problem) == level(&problem))
                .map_or(now, |seen| seen.level_since);
            self.seen.insert(problem.key(), Seen { problem, since, level_since, last: now });
        }
        self.seen.retain(|_, seen| now.since(seen.last) < CALM);
    }

    /// Adds the problems that are due to `backlog`, and removes those that were told.
    pub fn update_backlog(&self, backlog: &mut Backlog, progress: &AlertProgress, now: Time) {
        let worst = told_levels(progress);
        let due = self.due(&worst, now);
        let current =
            BTreeMap::from_iter(due.iter().map(|problem| (problem.key(), level(problem))));
        backlog.0.retain(|problem| {
            let key = problem.key();
            Some(&level(problem)) > worst.get(&key).max(current.get(&key))
        });
        backlog.0.extend(due.into_iter().cloned());
        backlog.0.truncate(OPEN_MAX);
    }

    /// Returns the items of the next message, and advances `progress` by it.
    pub fn news(&self, backlog: &Backlog, progress: &mut AlertProgress, now: Time) -> Vec<Item> {
        let mut items = Vec::new();
        progress.open.retain(|key, (number, text)| {
            let has_ended = self.has_ended(&Told::parse(key), now);
            items.extend(
                has_ended.then(|| Item { is_resolved: true, ..item(key, *number, text.clone()) }),
            );
            !has_ended
        });
        let number = progress.sent + 1;
        for problem in backlog.0.iter().take(OPEN_MAX.saturating_sub(progress.open.len())) {
            let key = format!("{}#{}#{}", problem.key(), word(problem.severity), problem.extent);
            items.push(Item {
                hint: problem.hint.clone(),
                ..item(&key, number, problem.text.clone())
            });
            progress.open.insert(key, (number, format!("{:.250}", problem.text)));
        }
        progress.sent += u64::from(!items.is_empty());
        items
    }

    fn has_ended(&self, told: &Told<'_>, now: Time) -> bool {
        let prefix = format!("{}#", told.subject);
        let mut of_subject =
            self.seen.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
        // A new leader gives the nodes time, and does not see all problems at once.
        now.since(self.began) >= CALM
            && of_subject.all(|(_, Seen { problem, level_since, since, .. })| {
                let is_milder = problem.severity < told.level.0;
                if problem.cause == told.cause {
                    is_milder
                        && problem.needs_action()
                        && now.since(*level_since) >= EASED
                        && now.since(*since) >= problem.patience
                } else {
                    // A warning that has been told speaks for itself.
                    is_milder
                        || !told.cause.is_empty()
                            && problem.severity == Severity::Warning
                            && now.since(*since) > problem.patience
                }
            })
    }

    fn due(&self, worst: &BTreeMap<String, Level>, now: Time) -> Vec<&Problem> {
        let untold = self.seen.iter().filter(|(key, seen)| {
            let is_worse = |told: &Level| {
                level(&seen.problem) > *told
                    && now.since(seen.level_since) >= WORSE.min(seen.problem.patience)
            };
            seen.last == now && seen.problem.needs_action() && worst.get(*key).is_none_or(is_worse)
        });
        let mut untold = Vec::from_iter(untold.map(|(_, seen)| seen));
        let has_lasted = |seen: &&Seen| now.since(seen.since) >= seen.problem.patience;
        let is_sudden = |seen: &&Seen| (WORSE..=Problem::PATIENCE).contains(&seen.problem.patience);
        let is_lost_node = |seen: &&Seen| seen.problem.cause == "away" && is_sudden(seen);
        // What a dead node has caused goes into its message, whichever was seen first.
        let with_node = untold.iter().any(is_lost_node)
            && untold.iter().any(|seen| is_sudden(seen) && has_lasted(seen));
        untold.retain(|seen| has_lasted(seen) || with_node && is_sudden(seen));
        untold.sort_by_key(|seen| (!is_lost_node(seen), std::cmp::Reverse(seen.problem.severity)));
        untold.into_iter().map(|seen| &seen.problem).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use Severity::{Critical, Note, Unknown, Warning};

    use super::*;
    use crate::Subject;

    /// Plays one look every 5 s at the causes of one object, and returns the items with their seconds.
    fn play(
        progress: &mut AlertProgress,
        causes: impl Fn(u64) -> &'static [(&'static str, Severity)],
    ) -> Vec<String> {
        play_from(0, progress, causes)
    }

    /// Like [`play`], for a receiver that accepts nothing before the second `reachable`.
    fn play_from(
        reachable: u64,
        progress: &mut AlertProgress,
        causes: impl Fn(u64) -> &'static [(&'static str, Severity)],
    ) -> Vec<String> {
        let mut observer = Observer::new(Time(0));
        let mut backlog = Backlog::default();
        let look = |second| {
            let now = Time(second * 1000);
            let problem = |(cause, severity): &(&str, Severity)| {
                Subject::new("node", "a").problem(cause, *severity, String::new(), String::new())
            };
            observer.observe(causes(second).iter().map(problem).collect(), now);
            observer.update_backlog(&mut backlog, progress, now);
            let items = (second >= reachable).then(|| observer.news(&backlog, progress, now));
            items.into_iter().flatten().map(move |item| {
                format!(
                    "{second} {}{} {}",
                    if item.is_resolved { "-" } else { "+" },
                    item.cause,
                    word(item.severity)
                )
            })
        };
        (0..400).step_by(5).flat_map(look).collect()
    }

    #[test]
    fn dead_node_is_one_message_that_the_next_leader_ends() {
        let mut progress = AlertProgress::default();
        let both = &[("away", Critical), ("rules", Warning)];
        let outage = play(&mut progress, |second| if second < 10 { &both[..1] } else { both });
        assert_eq!(outage, ["30 +away critical", "30 +rules warning"]);
        let later =
            play(&mut progress, |second| if (10..50).contains(&second) { both } else { &[] });
        assert_eq!(later, ["60 -away critical", "60 -rules warning"]);
    }

    #[test]
    fn short_problem_is_silent_and_a_flapping_one_is_told_once() {
        let told = play(&mut AlertProgress::default(), |second| match second {
            _ if second.is_multiple_of(10) => &[("a", Warning)],
            ..25 => &[("b", Warning)],
            _ => &[],
        });
        assert_eq!(told, ["30 +a warning"]);
    }

    #[test]
    fn outage_that_ends_while_the_receiver_is_away_is_told_and_resolved() {
        let told = play_from(200, &mut AlertProgress::default(), |second| match second {
            ..60 => &[("a", Critical)],
            100..110 => &[("b", Warning)],
            _ => &[],
        });
        assert_eq!(told, ["200 +a critical", "205 -a critical"]);
    }

    /// Returns the first second at which a problem is due, for a manager that leads for 20 s of each
    /// `period`, and sees the problem in the seconds `visible` of each term.
    fn due_with_elections(period: u64, visible: Range<u64>) -> Option<u64> {
        const TERM: u64 = 20;
        let mut observer = Observer::new(Time(0));
        let problem = Subject::new("node", "a").problem("a", Warning, String::new(), String::new());
        (0..1000).step_by(5).filter(|second| second % period < TERM).find(|second| {
            let now = Time(second * 1000);
            if second % period == 0 {
                observer.resume(Duration::from_secs(period - TERM), now);
            }
            let is_visible = visible.contains(&(second % period));
            observer.observe(Vec::from_iter(is_visible.then(|| problem.clone())), now);
            !observer.due(&BTreeMap::new(), now).is_empty()
        })
    }

    #[test]
    fn short_terms_add_up_to_the_age_of_a_problem() {
        assert_eq!(due_with_elections(25, 0..20), Some(35));
        assert_eq!(due_with_elections(60, 0..20), Some(70));
        assert_eq!(due_with_elections(60, 5..20), Some(75));
        assert_eq!(due_with_elections(200, 0..20), None);
    }

    #[test]
    fn problem_of_the_first_look_of_each_term_is_silent() {
        assert_eq!(due_with_elections(60, 0..5), None);
    }

    #[test]
    fn each_worsening_is_told() {
        let told = play(&mut AlertProgress::default(), |second| match second {
            100..150 | 300.. => &[("a", Critical)],
            _ => &[("a", Warning)],
        });
        assert_eq!(
            told,
            ["30 +a warning", "110 +a critical", "240 -a critical", "310 +a critical"]
        );
    }

    #[test]
    fn neither_silence_nor_another_outage_ends_a_problem() {
        let told = play(&mut AlertProgress::default(), |second| match second {
            ..50 => &[("a", Critical)],
            50..200 => &[("a", Unknown)],
            200..300 => &[("a", Note)],
            _ => &[("b", Critical)],
        });
        assert_eq!(told, ["30 +a critical", "330 +b critical"]);
    }

    #[test]
    fn problem_that_is_never_told_does_not_end_a_worse_one() {
        let mut observer = Observer::new(Time(0));
        let mut progress = AlertProgress::default();
        progress.open.insert("node a#away#critical#0".to_owned(), (1, String::new()));
        let away = Subject::new("node", "a").problem("away", Warning, String::new(), String::new());
        let drained = Problem { patience: Duration::MAX, ..away };
        for now in [Time(0), Time(400_000)] {
            observer.observe(vec![drained.clone()], now);
            let mut backlog = Backlog::default();
            observer.update_backlog(&mut backlog, &progress, now);
            assert!(observer.news(&backlog, &mut progress, now).is_empty());
        }
    }

    #[test]
    fn alert_without_a_cause_ends_with_the_problems_of_its_subject() {
        let mut progress = AlertProgress::default();
        progress.open.insert("node a".to_owned(), (1, String::new()));
        let told = play(&mut progress, |second| if second < 100 { &[("a", Warning)] } else { &[] });
        assert_eq!(told, ["30 +a warning", "110 - warning", "110 -a warning"]);
    }
}
