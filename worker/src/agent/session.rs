//! The session with the managers, which sends assignments and receives reports and heartbeats.
//!
//! This module has the protocol in plain values; [`grpc`] transmits it. A session that ends is
//! opened again, if necessary at another manager, with an increasing delay. The assignments stay in
//! effect meanwhile.

mod acks;
pub mod grpc;
mod heartbeats;

use std::{future::Future, net::SocketAddr, sync::Arc, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};
use weft_model::{Assignments, object::NodeDescription};
use weft_proto::{
    convert::{session::Reports, status::COPY_HINT},
    session::{FromWorker, Hello, ToWorker, Welcome},
};

use super::{cache::Cache, report::ReportQueue};
use crate::cluster::{Assigned, SessionStatus, Source};
use crate::network::{reconciler::ReconcileStatus, tunnel::LocalTunnel};
use acks::AckTracker;
use heartbeats::Heartbeats;

/// Queued messages in one direction. A session that lags further behind is closed.
pub const QUEUE: usize = 64;
/// Timeout for a manager's first message. The connection's own keep-alive detects a lost manager
/// later on.
pub const WELCOME_DEADLINE: Duration = Duration::from_secs(5);
/// Timeout for a manager in the first round.
const DIAL_DEADLINE: Duration = Duration::from_millis(1500);
/// Minimum and maximum delay before another attempt.
pub const BACK_OFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// Delay before the assignments are saved again after a failure.
const KEEP_AGAIN: Duration = Duration::from_secs(2);
/// Maximum number of reports in one message; with the longest texts they stay below a manager's
/// limit of 4 MiB.
const REPORTS_MAX: usize = 400;

/// Reason why there is no session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    pub why: String,
    /// Whether the managers reported that this node is not a member.
    pub removed: bool,
    /// Whether the managers reported that another host uses this node's identity.
    pub copy: bool,
    /// Whether the managers reported that another node has this one's address.
    pub address_taken: bool,
}

impl From<String> for Ended {
    fn from(why: String) -> Self {
        Self { why, removed: false, copy: false, address_taken: false }
    }
}

pub struct Pipe {
    /// To the manager.
    pub up: mpsc::Sender<FromWorker>,
    /// From the manager. Closed at the end of the session, after the reason if there is one.
    pub down: mpsc::Receiver<Result<ToWorker, Ended>>,
}

pub trait Dial: Send + Sync + 'static {
    /// Opens a session with the manager at this address.
    fn dial(&mut self, manager: SocketAddr) -> impl Future<Output = Result<Pipe, Ended>> + Send;
}

pub struct Session<D> {
    pub dial: D,
    /// Description of this node; read at the start of each session.
    pub description: watch::Receiver<NodeDescription>,
    /// Incarnation of the Raft store, on a manager.
    pub raft_incarnation: watch::Receiver<Option<String>>,
    /// Random ID of each start of the daemon.
    pub boot: String,
    pub reports: Arc<ReportQueue>,
    /// This node's end of the encrypted links.
    pub end: watch::Receiver<Arc<LocalTunnel>>,
    pub reconcile_status: watch::Receiver<ReconcileStatus>,
    pub assigned: watch::Sender<Assigned>,
    pub cache: Cache,
    pub session_status: watch::Sender<SessionStatus>,
    /// Seed for the order of managers and the delays.
    pub seed: [u8; 32],
}

impl<D: Dial> Session<D> {
    /// Keeps a session open.
    pub async fn run(mut self) {
        let mut random = StdRng::from_seed(self.seed);
        let mut backoff = weft_model::Backoff::new(BACK_OFF.0, BACK_OFF.1);
        let mut tried = DialAttempts::default();
        loop {
            let manager = self.pick(&mut tried, &mut random);
            let began = Instant::now();
            let ended = match manager {
                Some(manager) => self.at(manager, tried.patience()).await,
                None => "no manager's address is known".to_owned().into(),
            };
            tracing::debug!(?manager, reason = ended.why, "the session with the manager has ended");
            if ended.copy && !self.session_status.borrow().copy {
                tracing::error!(
                    reason = ended.why,
                    hint = COPY_HINT,
                    "this host has a copy of another node's state directory"
                );
            }
            if self.session_status.borrow().manager.is_some() {
                // The session was established: try all other managers before this one.
                tried = DialAttempts { managers: manager.into_iter().collect(), all: false };
            }
            self.session_status.send_modify(|session_status| {
                session_status.manager = None;
                session_status.error = ended.why;
                session_status.removed |= ended.removed;
                session_status.copy |= ended.copy;
                session_status.address_taken = ended.address_taken;
                session_status.lost.get_or_insert_with(Instant::now);
            });
            if ended.copy {
                // At the original's next restart, it would be admitted with its outdated volumes.
                std::future::pending::<()>().await;
            }
            if began.elapsed() > BACK_OFF.1 {
                backoff.reset();
            }
            let jitter = random.random_range(0.5..1.0);
            tokio::time::sleep(backoff.next_delay().mul_f64(jitter)).await;
        }
    }

    /// Picks a random manager, but none twice before all were tried.
    fn pick(&self, tried: &mut DialAttempts, random: &mut StdRng) -> Option<SocketAddr> {
        let managers = self.session_status.borrow().managers.clone();
        if managers.iter().all(|manager| tried.managers.contains(manager)) {
            *tried = DialAttempts { managers: Vec::new(), all: true };
        }
        let left: Vec<_> =
            managers.into_iter().filter(|manager| !tried.managers.contains(manager)).collect();
        let picked = (!left.is_empty()).then(|| left[random.random_range(0..left.len())]);
        tried.managers.extend(picked);
        picked
    }

    /// Runs one session and returns why it ended.
    async fn at(&mut self, manager: SocketAddr, deadline: Duration) -> Ended {
        let pipe = match tokio::time::timeout(deadline, self.dial.dial(manager)).await {
            Ok(Ok(pipe)) => pipe,
            Ok(Err(why)) => return why,
            Err(_) => return format!("manager {manager} does not respond").into(),
        };
        match self.serve(manager, pipe).await {
            Ok(()) => "the manager has closed the session".to_owned().into(),
            Err(ended) => ended,
        }
    }

    async fn serve(&mut self, manager: SocketAddr, mut pipe: Pipe) -> Result<(), Ended> {
        let mut hello = Hello {
            description: self.description.borrow_and_update().clone(),
            boot_id: self.boot.clone(),
            raft_incarnation: self.raft_incarnation.borrow_and_update().clone(),
        };
        send(&pipe.up, FromWorker::Hello(Box::new(hello.clone()))).await?;
        let mut reports = self.reports.changes();
        let mut acks = AckTracker::default();
        let mut sent = SentReports::default();
        // Sends everything again, since messages of the last session may be lost.
        self.send_tunnel_report(&pipe).await?;
        self.send_reports(&pipe, &mut sent).await?;
        let interval = self.welcome(manager, &mut pipe).await?;
        let mut heartbeats = Heartbeats::start(pipe.up.clone(), interval);
        let mut again = tokio::time::interval(KEEP_AGAIN);
        again.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                message = pipe.down.recv() => match message {
                    Some(message) => self.take(message?, &mut acks)?,
                    None => return Ok(()),
                },
                _ = again.tick(), if acks.has_unsaved() => {
                    acks.save(&self.cache, &self.assigned.borrow().1);
                }
                confirmed = heartbeats.confirm() => confirmed?,
                Ok(()) = reports.changed() => self.send_reports(&pipe, &mut sent).await?,
                Ok(()) = self.end.changed() => self.send_tunnel_report(&pipe).await?,
                Ok(()) = self.reconcile_status.changed() => {}
                changed = self.description.changed() => {
                    let next = self.description.borrow_and_update().clone();
                    hello.description.volumes.clone_from(&next.volumes);
                    hello.description.local_networks.clone_from(&next.local_networks);
                    hello.description.broken_paths.clone_from(&next.broken_paths);
                    hello.description.health.clone_from(&next.health);
                    hello.description.disk_full = next.disk_full;
                    // These change too often for a new session, which any other change needs.
                    if changed.is_err() || hello.description != next {
                        return Ok(());
                    }
                    send(&pipe.up, FromWorker::Hello(Box::new(hello.clone()))).await?;
                }
                _ = self.raft_incarnation.changed() => return Ok(()),
            }
            let applied = self.reconcile_status.borrow_and_update().revision;
            if let Some(revision) = acks.next_ack(applied) {
                send(&pipe.up, FromWorker::Applied(revision)).await?;
            }
        }
    }

    async fn welcome(&self, manager: SocketAddr, pipe: &mut Pipe) -> Result<Duration, Ended> {
        let first = tokio::time::timeout(WELCOME_DEADLINE, pipe.down.recv()).await;
        match first {
            Ok(Some(Ok(ToWorker::Welcome(Welcome { heartbeat, managers, role, seen_from })))) => {
                let mut managers: Vec<SocketAddr> =
                    managers.iter().filter_map(|(_, _, address)| address.parse().ok()).collect();
                // The private addresses behind new public ones only come with the assignments.
                if !managers.is_empty() && !managers.contains(&manager) {
                    managers.push(manager);
                }
                tracing::info!(%manager, "connected to a manager");
                self.session_status.send_modify(|session_status| {
                    session_status.manager = Some(manager);
                    session_status.error.clear();
                    session_status.removed = false;
                    session_status.copy = false;
                    session_status.address_taken = false;
                    session_status.lost = None;
                    session_status.role = Some(role);
                    session_status.seen_from = seen_from.or(session_status.seen_from);
                    if !managers.is_empty() {
                        session_status.managers = managers;
                    }
                });
                Ok(heartbeat)
            }
            Ok(Some(Ok(_))) => {
                Err(format!("manager {manager} sent an unexpected first message").into())
            }
            Ok(Some(Err(ended))) => Err(ended),
            Ok(None) => Err(format!("manager {manager} closed the connection").into()),
            Err(_) => Err(format!("manager {manager} does not respond").into()),
        }
    }

    fn take(&self, message: ToWorker, acks: &mut AckTracker) -> Result<(), String> {
        match message {
            ToWorker::Welcome(_) => Err("unexpected second welcome message".to_owned()),
            ToWorker::Assignments(update) => {
                let mut next = if update.complete {
                    Assignments::default()
                } else {
                    let (source, present) = self.assigned.borrow().clone();
                    if source != Source::Managers || present.revision != update.applies_to {
                        let revision = update.applies_to;
                        return Err(format!(
                            "received changes to revision {revision}, which this node does not have"
                        ));
                    }
                    Assignments::clone(&present)
                };
                update.apply_to(&mut next);
                next.keep_paths(&self.assigned.borrow().1);
                self.assign(next, acks);
                Ok(())
            }
            ToWorker::ReportsTaken(_) => Ok(()),
        }
    }

    fn assign(&self, assignments: Assignments, acks: &mut AckTracker) {
        let indexed = crate::network::desired::AssignmentIndex::new(&assignments);
        if let Some(cluster) = indexed.cluster.filter(|cluster| !cluster.managers.is_empty()) {
            let managers: Vec<_> = cluster.managers.iter().copied().collect();
            let role = indexed.node.map(|node| node.role);
            self.session_status.send_if_modified(|session_status| {
                let same = session_status.managers == managers && session_status.role == role;
                session_status.managers = managers;
                session_status.role = role;
                !same
            });
        }
        acks.save(&self.cache, &assignments);
        self.assigned.send_replace((Source::Managers, Arc::new(assignments)));
    }

    /// Sends the report about encrypted links. Without a key, this node has none.
    async fn send_tunnel_report(&mut self, pipe: &Pipe) -> Result<(), String> {
        let report = self.end.borrow_and_update().report();
        if report.keys.is_empty() {
            return Ok(());
        }
        send(&pipe.up, FromWorker::Tunnel(report)).await
    }

    async fn send_reports(&self, pipe: &Pipe, sent: &mut SentReports) -> Result<(), String> {
        let (reports, newest) = self.reports.since(sent.newest);
        for part in reports.chunks(REPORTS_MAX) {
            sent.messages += 1;
            let reports = Reports { number: sent.messages, reports: part.to_vec() };
            send(&pipe.up, FromWorker::Reports(reports)).await?;
        }
        sent.newest = newest;
        Ok(())
    }
}

/// Managers that were tried since the last session.
#[derive(Default)]
struct DialAttempts {
    managers: Vec<SocketAddr>,
    /// Whether all were tried at least once.
    all: bool,
}

impl DialAttempts {
    /// Returns the timeout for the next manager: short at first, so that a dead manager does not
    /// delay the others, and longer when slow ones are tried again.
    fn patience(&self) -> Duration {
        if self.all { WELCOME_DEADLINE } else { DIAL_DEADLINE }
    }
}

#[derive(Default)]
struct SentReports {
    newest: u64,
    /// Number of messages with reports.
    messages: u64,
}

async fn send(up: &mpsc::Sender<FromWorker>, message: FromWorker) -> Result<(), String> {
    up.send(message).await.map_err(|_| "the session has ended".to_owned())
}
