//! Tells each receiver of the problems that last, and of their ends.
//!
//! A message is recorded in the state after it was accepted, so a new leader may repeat one, with the
//! same IDs. Each receiver has at most one request under way, and holds up no other.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use weft_model::{
    Command,
    team::{AlertFormat, AlertProgress, AlertReceiver},
};

use crate::{
    https::webhook::{self, Entry},
    manager::Manager,
};

/// Time between two looks at the cluster.
pub const INTERVAL: Duration = Duration::from_secs(5);
const LASTS: Duration = Duration::from_secs(30);
/// Time without a problem after which it has ended. A task that crashes runs in between.
const CALM: Duration = Duration::from_secs(15);
const MINUTE: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_secs(15);
/// The open problems must fit into one entry of the log.
const OPEN_MAX: usize = 1_000;
const LEADERLESS: &str = "cluster";

#[derive(Clone, Debug)]
pub struct Problem {
    /// Such as `node n2`.
    pub subject: String,
    pub text: String,
    pub hint: String,
}

#[derive(Default)]
pub struct Alerter {
    /// With the times at which each was first and last seen.
    seen: BTreeMap<String, (Instant, Instant, Problem)>,
    /// Since when this manager has looked at the cluster as its leader.
    leads_since: Option<Instant>,
    leaderless_since: Option<Instant>,
    deliveries: BTreeMap<String, Delivery>,
}

struct Delivery {
    receiver: Arc<AlertReceiver>,
    /// Ahead of the state while that cannot be written.
    progress: AlertProgress,
    not_before: Instant,
    request: Option<AbortOnDropHandle<AlertProgress>>,
}

impl Alerter {
    /// Takes one look. `problems` is awaited only on the leader, and is `None` if the cluster cannot be read.
    pub async fn step(
        &mut self,
        manager: &Manager,
        problems: impl Future<Output = Option<Vec<Problem>>>,
    ) {
        let state = manager.view();
        if state.alerts().next().is_none() {
            return *self = Self::default();
        }
        let problems = if manager.is_leader() { problems.await } else { None };
        let has_leader = problems.is_some()
            || !manager.is_leader() && crate::api::cluster::leaderless(manager).is_none();
        let now = Instant::now();
        self.observe(problems, has_leader, now);
        let is_leaderless = self.leaderless_since.is_some_and(|since| now - since >= MINUTE);
        let own = state.node(manager.node()).map_or("", |it| &it.description.hostname);
        self.deliveries.retain(|name, it| {
            state.alert(name).is_ok_and(|now| now.created == it.receiver.created)
        });
        for receiver in state.alerts() {
            let fresh = || Delivery {
                receiver: Arc::clone(receiver),
                progress: receiver.progress.clone(),
                not_before: now,
                request: None,
            };
            let mut delivery = self.deliveries.remove(&receiver.name).unwrap_or_else(fresh);
            delivery.catch_up(&receiver.progress).await;
            if delivery.request.is_none() && delivery.not_before <= now {
                let (mut next, is_heartbeat) =
                    (delivery.progress.clone(), receiver.format == AlertFormat::Heartbeat);
                let entries = if is_heartbeat {
                    Vec::new()
                } else {
                    self.news(&mut next, is_leaderless.then_some(own), now)
                };
                if !entries.is_empty() || is_heartbeat && self.leads_since.is_some() {
                    delivery.not_before = if is_heartbeat { now + MINUTE - INTERVAL } else { now };
                    delivery.start(manager.clone(), entries, next);
                }
            }
            self.deliveries.insert(receiver.name.clone(), delivery);
        }
    }

    fn observe(&mut self, problems: Option<Vec<Problem>>, has_leader: bool, now: Instant) {
        self.leaderless_since = self.leaderless_since.or(Some(now)).filter(|_| !has_leader);
        self.leads_since = self.leads_since.or(Some(now)).filter(|_| problems.is_some());
        for problem in problems.into_iter().flatten() {
            let first = self.seen.get(&problem.subject).map_or(now, |it| it.0);
            self.seen.insert(problem.subject.clone(), (first, now, problem));
        }
        self.seen.retain(|_, (_, last, _)| now - *last < CALM);
    }

    /// Returns what a receiver has yet to hear, and advances `told` by it. `leaderless` is the name of
    /// this manager if it has long had no leader.
    fn news(&self, told: &mut AlertProgress, leaderless: Option<&str>, now: Instant) -> Vec<Entry> {
        let mut new = Vec::from_iter(
            self.seen.values().filter(|it| it.1 == now && !told.open.contains_key(&it.2.subject)),
        );
        let (is_due, is_node) =
            (|first: Instant| now - first >= LASTS, |it: &Problem| it.subject.starts_with("node "));
        // What a dead node has caused goes into its message, whichever was seen first.
        let with_node = new.iter().any(|it| is_node(&it.2)) && new.iter().any(|it| is_due(it.0));
        new.retain(|it| with_node || is_due(it.0));
        new.sort_by_key(|it| !is_node(&it.2));
        let own = leaderless.filter(|_| !told.open.contains_key(LEADERLESS)).map(|name| Problem {
            subject: LEADERLESS.to_owned(),
            text: format!("manager {name} has had no leader for a minute"),
            hint: format!("on {name}: weft doctor"),
        });
        let mut entries = Vec::new();
        // A new leader gives the nodes time, and does not see all problems at once.
        let knows_all = self.leads_since.is_some_and(|since| now - since >= CALM);
        told.open.retain(|subject, (number, text)| {
            let has_ended = if subject == LEADERLESS {
                self.leaderless_since.is_none()
            } else {
                knows_all && !self.seen.contains_key(subject)
            };
            entries.extend(has_ended.then(|| Entry {
                id: format!("{number}/{subject}"),
                status: "resolved",
                subject: subject.clone(),
                text: text.clone(),
                hint: String::new(),
            }));
            !has_ended
        });
        let number = told.sent + 1;
        for Problem { subject, text, hint } in own
            .into_iter()
            .chain(new.into_iter().map(|it| it.2.clone()))
            .take(OPEN_MAX.saturating_sub(told.open.len()))
        {
            told.open.insert(subject.clone(), (number, format!("{text:.250}")));
            entries.push(Entry {
                id: format!("{number}/{subject}"),
                status: "problem",
                subject,
                text,
                hint,
            });
        }
        told.sent += u64::from(entries.iter().any(|it| it.subject != LEADERLESS));
        entries
    }
}

impl Delivery {
    /// Takes the result of the last request, and what another leader has sent.
    async fn catch_up(&mut self, stored: &AlertProgress) {
        if let Some(request) = self.request.take_if(|it| it.is_finished())
            && let Ok(progress) = request.await
        {
            if !progress.error.is_empty() {
                self.not_before = Instant::now() + RETRY;
            }
            self.progress = progress;
        }
        if stored.sent > self.progress.sent {
            let own = self.progress.open.remove_entry(LEADERLESS);
            self.progress = stored.clone();
            self.progress.open.extend(own);
        }
    }

    fn start(&mut self, manager: Manager, entries: Vec<Entry>, next: AlertProgress) {
        let (receiver, before) = (Arc::clone(&self.receiver), self.progress.clone());
        self.request = Some(AbortOnDropHandle::new(weft_proto::task::spawn(async move {
            let progress =
                match webhook::send(&receiver, &manager.cluster().to_string(), &entries).await {
                    Ok(()) => AlertProgress { error: String::new(), ..next },
                    Err(error) => AlertProgress { error, ..before },
                };
            let mut shared = progress.clone();
            shared.open.remove(LEADERLESS);
            if manager.is_leader()
                && manager.view().alert(&receiver.name).is_ok_and(|it| it.progress != shared)
            {
                let _ = manager
                    .core
                    .write(vec![Command::NoteAlert {
                        name: receiver.name.clone(),
                        progress: shared,
                    }])
                    .await;
            }
            progress
        })));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays one look every 5 s, and returns the messages with their seconds.
    fn play(
        told: &mut AlertProgress,
        seconds: u64,
        problems: impl Fn(u64) -> &'static [&'static str],
    ) -> Vec<String> {
        let (mut alerter, start) = (Alerter::default(), Instant::now());
        let look = |second| {
            let problem = |it: &&str| Problem {
                subject: (*it).to_owned(),
                text: String::new(),
                hint: String::new(),
            };
            let now = start + Duration::from_secs(second);
            alerter.observe(Some(problems(second).iter().map(problem).collect()), true, now);
            let news = Vec::from_iter(
                alerter.news(told, None, now).iter().map(|it| format!("{} {}", it.status, it.id)),
            );
            (!news.is_empty()).then(|| format!("{second}: {}", news.join(", ")))
        };
        (0..seconds).step_by(5).filter_map(look).collect()
    }

    #[test]
    fn dead_node_is_one_message_that_the_next_leader_ends() {
        let mut told = AlertProgress::default();
        let outage = play(&mut told, 100, |second| {
            if second < 10 { &["node n2"] } else { &["node n2", "a", "service b"] }
        });
        assert_eq!(outage, ["30: problem 1/node n2, problem 1/a, problem 1/service b"]);
        let later = play(&mut told, 100, |second| {
            if (10..50).contains(&second) { &["node n2", "a", "service b"] } else { &[] }
        });
        assert_eq!(later, ["60: resolved 1/a, resolved 1/node n2, resolved 1/service b"]);
    }

    #[test]
    fn short_problem_is_silent_and_a_flapping_one_is_told_once() {
        let flapping = |second: u64| -> &'static [&'static str] {
            if second.is_multiple_of(10) {
                &["a"]
            } else if second < 25 {
                &["b"]
            } else {
                &[]
            }
        };
        assert_eq!(play(&mut AlertProgress::default(), 300, flapping), ["30: problem 1/a"]);
    }
}
