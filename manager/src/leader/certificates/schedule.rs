//! Decides when the certificate of a host is ordered.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use weft_model::{
    Backoff,
    acme::{HOUR, LETS_ENCRYPT, OrderStep},
};

use super::{EDGES_WITHIN, Host, order};
use crate::https::visit::Visit;

/// Longest sleep. The times in the state are those of a clock that can jump.
const NAP: Duration = Duration::from_secs(60);
/// Delays between looks at a name that does not lead to the cluster.
const LOOKS: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(15));
/// Delays after attempts that have used up no order.
const ATTEMPTS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(600));
/// Time after which the authority is asked although the leader does not reach the cluster through the
/// name. Many routers forward a port only for clients outside.
const DOUBT: Duration = Duration::from_secs(60);
/// Orders of all hosts in an hour. Let's Encrypt allows an account 300 in three hours.
const ORDERS_MAX: usize = 90;
/// Endings of names for which no public authority may issue certificates.
const PRIVATE: [&str; 9] =
    ["arpa", "example", "home", "internal", "invalid", "lan", "local", "localhost", "test"];

struct Schedule {
    host: Host,
    looks: Backoff,
    attempts: Backoff,
    doubted_since: Option<Instant>,
    /// Time at which the authority is next asked when to renew.
    next_advice: Instant,
}

pub(super) async fn run(host: Host) {
    let (looks, attempts, next_advice) = (LOOKS, ATTEMPTS, Instant::now());
    let mut schedule = Schedule { host, looks, attempts, doubted_since: None, next_advice };
    loop {
        sleep(schedule.step().await).await;
    }
}

impl Schedule {
    /// Does what is due, and returns the time until the next step.
    async fn step(&mut self) -> Duration {
        let (record, now) = (self.host.record(), self.host.core.clock.now());
        let directory = self.host.settings.directory.clone();
        let due = record.due(&directory);
        if now < due {
            self.report(String::new()).await;
            return self.rest(due.since(now)).await;
        }
        if directory == LETS_ENCRYPT && is_private(&self.host.name) {
            let problem = "Let's Encrypt certifies only public names; use your own certificate, \
                           or turn TLS off";
            self.report(problem.to_owned()).await;
            return HOUR;
        }
        // A server that has lost an order may never say so.
        let is_current = record.directory == directory && record.recent_orders(now) > 0;
        let open = record.order.clone().filter(|_| is_current);
        let (limit, next) = (record.limit(&directory), record.next_order(&directory));
        if open.is_none() && now < limit {
            if record.problem.is_empty() {
                self.report("the name has had too many orders".to_owned()).await;
            }
            return limit.since(now).min(NAP);
        }
        let backs_off = open.is_none() && now < next;
        if backs_off && !record.doubted {
            return next.since(now).min(NAP);
        }
        match self.look().await {
            // Only the repair of the name ends the back-off.
            Ok(Some(_)) | Err(_) if backs_off => self.looks.next_delay(),
            Ok(doubt) => self.attempt(open.map(|order| order.url), doubt).await,
            Err(problem) => {
                self.report(problem).await;
                self.looks.next_delay()
            }
        }
    }

    /// Checks where the name leads. Returns a doubt in spite of which an order is made, and fails
    /// with one that delays it.
    async fn look(&mut self) -> Result<Option<String>, String> {
        self.host.core.wait_for_edges(EDGES_WITHIN).await;
        let state = self.host.core.store.view();
        let Err(doubt) = Visit::of(&state, &self.host.name).await?.cluster().await else {
            (self.doubted_since, self.looks) = (None, LOOKS);
            return Ok(None);
        };
        match self.doubted_since.get_or_insert_with(Instant::now).elapsed() < DOUBT {
            true => Err(doubt),
            false => Ok(Some(doubt)),
        }
    }

    async fn attempt(&mut self, open: Option<String>, doubt: Option<String>) -> Duration {
        let _turn = self.host.turns.acquire().await;
        let (state, now) = (self.host.core.store.view(), self.host.core.clock.now());
        let recent: usize = state.host_certificates().map(|(_, it)| it.recent_orders(now)).sum();
        if open.is_none() && recent >= ORDERS_MAX {
            self.report(format!("the cluster has made {ORDERS_MAX} orders in an hour")).await;
            return NAP;
        }
        match order::run(&self.host, open, doubt.as_deref()).await {
            Ok(()) => {
                (self.attempts, self.next_advice) = (ATTEMPTS, Instant::now());
                Duration::ZERO
            }
            Err(delayed) => {
                self.report(delayed.problem).await;
                self.host
                    .record()
                    .within_deadline(now, self.attempts.next_delay())
                    .max(delayed.pause.min(24 * HOUR))
            }
        }
    }

    /// Follows the advice of the authority while the renewal is `left` away.
    async fn rest(&mut self, left: Duration) -> Duration {
        if Instant::now() < self.next_advice {
            return left.min(NAP);
        }
        let _turn = self.host.turns.acquire().await;
        let again = order::follow_advice(&self.host).await.unwrap_or(6 * HOUR);
        self.next_advice = Instant::now() + again.clamp(HOUR, 24 * HOUR);
        Duration::ZERO
    }

    async fn report(&self, problem: String) {
        if self.host.record().problem == problem {
            return;
        }
        if !problem.is_empty() {
            tracing::warn!(host = self.host.name, problem, "cannot get a certificate yet");
        }
        // The next step tries again.
        let _ = self.host.note(OrderStep::Delayed { problem }).await;
    }
}

fn is_private(host: &str) -> bool {
    host.rsplit_once('.').is_none_or(|(_, last)| PRIVATE.contains(&last))
}
