//! Logs the problems of the cluster, and tells each receiver of those that last, and of their ends.
//!
//! A message is recorded in the state after it was accepted, so a new leader may repeat one, with the
//! same IDs. Each receiver has at most one request under way, and holds up no other.

mod delivery;

use std::{collections::BTreeMap, time::Duration};

use delivery::{Delivery, Outlook};
use tokio::time::Instant;
use tracing::{info, warn};
use weft_manager_health::{
    Problem, Severity,
    news::{Observer, word},
};
use weft_model::Time;

use crate::{
    api,
    manager::{Manager, ManagerSlot},
};

/// Time between two looks at the cluster.
const INTERVAL: Duration = Duration::from_secs(5);
/// Time without a leader after which each manager reports that itself.
const LEADERLESS: Duration = Duration::from_secs(40);

#[derive(Default)]
struct Alerter {
    /// Present once this manager has led.
    observer: Option<Observer>,
    /// Since when it does not lead.
    absent_since: Option<Time>,
    leaderless_since: Option<Time>,
    /// By the keys of the problems.
    logged: BTreeMap<String, Severity>,
    deliveries: BTreeMap<String, Delivery>,
}

/// Runs for the life of the daemon.
pub async fn run(slot: ManagerSlot) {
    let began = Instant::now();
    let mut alerter = Alerter::default();
    loop {
        tokio::time::sleep(INTERVAL).await;
        match slot.load_full() {
            // A jump of the clock must neither send an alert nor hold one back.
            Some(manager) => alerter.step(&manager, Time::default() + began.elapsed()).await,
            None => alerter = Alerter::default(),
        }
    }
}

impl Alerter {
    async fn step(&mut self, manager: &Manager, now: Time) {
        // A leader that is cut off takes a while to notice.
        let leads = manager.is_leader() && manager.current().await.is_ok();
        let has_leader =
            leads || !manager.is_leader() && api::cluster::leaderless(manager).is_none();
        self.leaderless_since = self.leaderless_since.or(Some(now)).filter(|_| !has_leader);
        if leads {
            let mut problems = manager.core.health.memory().services.take_rollbacks();
            problems.extend(api::problems::all(manager));
            self.log(&problems);
            let observer = self.observer.get_or_insert_with(|| Observer::new(now));
            if let Some(since) = self.absent_since.take() {
                observer.resume(now.since(since), now);
            }
            observer.observe(problems, now);
        } else {
            self.absent_since.get_or_insert(now);
        }
        let outlook = Outlook {
            observer: self.observer.as_ref().filter(|_| leads),
            has_leader,
            is_leaderless: self
                .leaderless_since
                .is_some_and(|since| now.since(since) >= LEADERLESS),
            now,
        };
        let mut earlier = std::mem::take(&mut self.deliveries);
        for receiver in Vec::from_iter(manager.view().alerts().cloned()) {
            let known =
                earlier.remove(&receiver.name).filter(|delivery| delivery.is_for(&receiver));
            let mut delivery = known.unwrap_or_else(|| Delivery::new(&receiver));
            delivery.catch_up(&receiver.progress).await;
            delivery.send_news(manager, &outlook);
            self.deliveries.insert(receiver.name.clone(), delivery);
        }
    }

    fn log(&mut self, problems: &[Problem]) {
        let earlier = std::mem::take(&mut self.logged);
        // The starts and stops that somebody has asked for have their own lines.
        for problem in problems.iter().filter(|problem| problem.patience < Problem::PLANNED) {
            let key = problem.key();
            if !problem.needs_action()
                && problem.subject.kind != "path"
                && !earlier.contains_key(&key)
            {
                continue;
            }
            if self.logged.get(&key).or(earlier.get(&key)) != Some(&problem.severity) {
                warn!(
                    problem = key,
                    severity = word(problem.severity),
                    reason = problem.text,
                    "found a problem"
                );
            }
            self.logged.insert(key, problem.severity);
        }
        for key in earlier.keys().filter(|key| !self.logged.contains_key(*key)) {
            info!(problem = key, "a problem has ended");
        }
    }
}
