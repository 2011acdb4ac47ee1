//! What the cluster stores about the certificate that it orders for a host (RFC 8555).
//!
//! Whatever counts towards a limit of the authority is stored before it is requested. So no crash,
//! change of leader or new deployment orders sooner than [`HostCertificate::next_order`] allows.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{secret::SecretData, time::Time};

pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// Token that every edge answers with the ID of its cluster, which shows where a name leads.
pub const PROBE_TOKEN: &str = "weft-cluster";
pub const HOUR: Duration = Duration::from_secs(3600);
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);
/// Failures in an hour, and certificates in a week, for one name. Let's Encrypt allows five of each.
const LIMIT: usize = 4;
/// Seconds between orders that fail.
const DELAYS: [u64; 6] = [10, 60, 300, 1800, 3 * 3600, 12 * 3600];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCertificate {
    pub issued: Option<IssuedCertificate>,
    pub order: Option<OpenOrder>,
    /// Why the last attempt gave no certificate; empty if it did, or is under way.
    pub problem: String,
    /// Number of times that a user has asked for another attempt.
    pub retries: u32,
    /// Whether the last order was made although the name did not seem to lead to the cluster.
    pub doubted: bool,
    /// The authority that the order and the fields below concern.
    pub directory: String,
    /// Times of the last orders since one has succeeded.
    attempts: Vec<Time>,
    /// Number of such orders since the last retry.
    failures: usize,
    /// Times of the last signing requests.
    signed: Vec<Time>,
    /// End of a pause that the authority has asked for.
    paused_until: Time,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedCertificate {
    /// Chain and private key.
    pub pem: SecretData,
    pub directory: String,
    pub begins: Time,
    pub expires: Time,
    pub renews: Time,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenOrder {
    pub url: String,
    /// Token and key authorization that the edges serve.
    pub challenge: Option<(String, String)>,
    /// Private key of the certificate, once that may have been requested.
    pub key: Option<SecretData>,
}

/// A change of a [`HostCertificate`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderStep {
    /// An order is about to be made.
    Begin {
        directory: String,
        doubted: bool,
    },
    Opened {
        url: String,
    },
    /// The authority has opened no order, so the attempt does not count.
    Unopened,
    Challenge {
        token: String,
        answer: String,
    },
    /// The certificate is about to be requested.
    Sign {
        key: SecretData,
    },
    Issued(IssuedCertificate),
    /// The order is given up. `unsigned` says that it has certainly led to no certificate.
    Failed {
        problem: String,
        unsigned: bool,
        paused_until: Time,
    },
    /// An attempt has stopped without using up an order.
    Delayed {
        problem: String,
    },
    /// The authority has suggested a time for the renewal.
    Renews(Time),
    /// Ends the back-off, but not the limits.
    Retry,
    Forget,
}

impl HostCertificate {
    /// Shortens a delay that begins at `from`, so that several attempts precede the expiry.
    pub fn within_deadline(&self, from: Time, delay: Duration) -> Duration {
        let left =
            self.issued.as_ref().filter(|it| it.expires > from).map(|it| it.expires.since(from));
        left.map_or(delay, |left| delay.min((left / 8).max(Duration::from_secs(DELAYS[0]))))
    }

    /// Returns the time from which a new certificate of this authority is wanted.
    pub fn due(&self, directory: &str) -> Time {
        self.issued.as_ref().filter(|it| it.directory == directory).map_or(Time(0), |it| it.renews)
    }

    /// Returns the earliest time for an order.
    pub fn next_order(&self, directory: &str) -> Time {
        let delay = DELAYS.iter().take(self.failures).next_back().copied().map(Duration::from_secs);
        let last = self.attempts.last().filter(|_| self.directory == directory);
        last.zip(delay)
            .map_or(Time(0), |(at, delay)| *at + self.within_deadline(*at, delay))
            .max(self.limit(directory))
    }

    /// Like [`Self::next_order`], without the back-off.
    pub fn limit(&self, directory: &str) -> Time {
        if self.directory != directory {
            return Time(0);
        }
        // An authority with short lifetimes expects more than a few renewals in a week.
        let own = self.issued.as_ref().filter(|it| it.directory == directory);
        let period = own.map_or(WEEK, |it| it.expires.since(it.begins).min(WEEK));
        let free = |times: &[Time], span| times.iter().rev().nth(LIMIT - 1).map(|at| *at + span);
        let free = free(&self.attempts, HOUR).max(free(&self.signed, period));
        free.unwrap_or_default().max(self.paused_until)
    }

    /// Returns the number of orders in the last hour, or a little more.
    pub fn recent_orders(&self, now: Time) -> usize {
        self.attempts.iter().chain(&self.signed).filter(|at| now.since(**at) < HOUR).count()
    }

    /// Returns whether neither a valid certificate nor a limit would be lost with this record.
    pub fn is_spent(&self, now: Time) -> bool {
        self.issued.as_ref().is_none_or(|it| it.expires < now)
            && self.attempts.iter().chain(&self.signed).all(|at| now.since(*at) > WEEK)
    }

    /// Returns the times that come from the leader's clock, and not from the certificate.
    pub(crate) fn times_mut(&mut self) -> impl Iterator<Item = &mut Time> {
        let late =
            self.issued.as_mut().filter(|it| it.renews > it.expires).map(|it| &mut it.renews);
        self.attempts.iter_mut().chain(&mut self.signed).chain([&mut self.paused_until]).chain(late)
    }

    pub fn take(&mut self, step: OrderStep, now: Time) {
        let record = |times: &mut Vec<Time>| {
            times.push(now);
            times.drain(..times.len().saturating_sub(LIMIT));
        };
        match step {
            OrderStep::Begin { directory, doubted } => {
                if directory != self.directory {
                    let (issued, retries) = (self.issued.take(), self.retries);
                    *self = Self { issued, retries, directory, ..Self::default() };
                }
                record(&mut self.attempts);
                self.failures += 1;
                (self.order, self.doubted, self.problem) = (None, doubted, String::new());
            }
            OrderStep::Unopened => {
                self.attempts.pop();
                self.failures = self.failures.saturating_sub(1);
            }
            OrderStep::Opened { url } => {
                self.order = Some(OpenOrder { url, challenge: None, key: None });
            }
            OrderStep::Challenge { token, answer } => {
                if let Some(order) = &mut self.order {
                    order.challenge = Some((token, answer));
                }
            }
            OrderStep::Sign { key } => {
                if let Some(order) = self.order.as_mut().filter(|order| order.key.is_none()) {
                    order.key = Some(key);
                    record(&mut self.signed);
                }
            }
            OrderStep::Issued(issued) => {
                (self.issued, self.order, self.problem) = (Some(issued), None, String::new());
                (self.attempts, self.failures, self.doubted) = (Vec::new(), 0, false);
            }
            OrderStep::Failed { problem, unsigned, paused_until } => {
                if self.order.take().is_some_and(|order| order.key.is_some()) && unsigned {
                    self.signed.pop();
                }
                (self.problem, self.paused_until) = (problem, paused_until.min(now + WEEK));
            }
            OrderStep::Delayed { problem } => self.problem = problem,
            OrderStep::Renews(at) => self.issued.iter_mut().for_each(|it| it.renews = at),
            OrderStep::Retry => {
                (self.failures, self.retries) = (0, self.retries.wrapping_add(1));
                if self.limit(&self.directory) <= now {
                    self.problem.clear();
                }
            }
            OrderStep::Forget => *self = Self::default(),
        }
    }
}
