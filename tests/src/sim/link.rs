//! Sessions between workers and managers. Each is an ordered stream that stalls while the network
//! is cut, and breaks after a timeout or when one end exits.

use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::sync::mpsc::{self, error::TrySendError};
use weft_manager::{
    ManagerSlot,
    dispatcher::{FromWorker, ToWorker},
};
use weft_model::{Assignments, NodeId};
use weft_worker::agent::session::{Dial, Ended, Pipe, QUEUE};

use super::{
    clock::{SimClock, millis},
    ids::HostId,
    message::{Answer, Message},
    net::Net,
    request,
    tracker::AssignmentTracker,
};

/// Time after which a stalled stream breaks, like the keep-alive timeout of connections between
/// nodes.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// All sessions. Clones share them.
#[derive(Clone)]
pub(super) struct Links(Arc<Mutex<BTreeMap<u64, Link>>>, Net, SimClock);

/// Message to a worker, or the reason for the end of the session.
type Down = Result<ToWorker, Ended>;

struct Link {
    worker: HostId,
    manager: HostId,
    up: Queue<FromWorker>,
    down: Queue<Down>,
    received: Assignments,
    tracker: AssignmentTracker,
    stalled_since: Option<u64>,
}

/// Messages in one direction.
struct Queue<T> {
    /// Messages with their times of arrival, in order.
    in_transit: VecDeque<(u64, T)>,
    /// `None` until the session is open.
    end: Option<mpsc::Sender<T>>,
    /// Whether the sender has closed the stream.
    closed: bool,
}

impl<T> Queue<T> {
    fn new(end: Option<mpsc::Sender<T>>) -> Self {
        Self { in_transit: VecDeque::new(), end, closed: false }
    }

    fn push(&mut self, at: u64, message: T) {
        let last = self.in_transit.back().map_or(0, |(at, _)| *at);
        self.in_transit.push_back((at.max(last), message));
    }

    /// Delivers the messages that have arrived, as far as the receiver has space. Returns `false`
    /// if the receiver or the stream is closed.
    fn flush(&mut self, now: u64, mut note: impl FnMut(&T)) -> bool {
        let Some(end) = &self.end else { return true };
        while let Some((at, message)) = self.in_transit.pop_front() {
            if at > now {
                self.in_transit.push_front((at, message));
                break;
            }
            match end.try_reserve() {
                Ok(permit) => {
                    note(&message);
                    permit.send(message);
                }
                Err(TrySendError::Full(())) => {
                    self.in_transit.push_front((at, message));
                    break;
                }
                Err(TrySendError::Closed(())) => return false,
            }
        }
        if self.closed && self.in_transit.is_empty() {
            self.end = None;
            return false;
        }
        true
    }
}

/// Condition of a host, as seen by its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Liveness {
    Running,
    /// Paused or without power: the host sends nothing.
    Silent,
    /// The process has ended, and the machine resets its connections.
    Gone,
}

impl Links {
    pub(super) fn new(net: Net, clock: SimClock) -> Self {
        Self(Arc::default(), net, clock)
    }

    /// Advances all sessions by one step.
    pub(super) fn tick(&self, liveness: impl Fn(HostId) -> Liveness) {
        let now = self.2.now();
        self.lock().retain(|_, link| {
            let ends = [liveness(link.worker), liveness(link.manager)];
            if ends.contains(&Liveness::Gone) {
                link.breaks("connection reset");
                return false;
            }
            let running = ends == [Liveness::Running, Liveness::Running];
            let up = running && self.1.passes(link.worker, link.manager);
            let down = running && self.1.passes(link.manager, link.worker);
            if up && down {
                link.stalled_since = None;
            } else if now - *link.stalled_since.get_or_insert(now) > millis(STALL_TIMEOUT) {
                link.breaks("keep-alive timeout");
                return false;
            }
            // Without acknowledgements from the other end, nothing more arrives.
            let alive = !(up && down) || link.flush(now);
            if !alive {
                link.breaks("connection closed");
            }
            alive
        });
    }

    /// Opens a session at a manager, or forwards the request to the leader.
    pub(super) async fn take(
        self,
        slot: ManagerSlot,
        own: HostId,
        (call, link, node, hops): (u64, u64, NodeId, u8),
    ) {
        let net = self.1.clone();
        let worker = self.lock().get(&link).map(|link| link.worker);
        let Some(worker) = worker else { return };
        let refused = |net: &Net| {
            net.send(own, worker, Message::Answer { call, answer: Answer::Refused });
        };
        let Some(manager) = slot.load_full() else { return refused(&net) };
        match request::leader(&manager, own).await {
            Some(host) if host == own => {
                let (to_handler, inbound) = mpsc::channel(QUEUE);
                let (outbound, mut from_handler) = mpsc::channel(QUEUE);
                let taken = self.lock().get_mut(&link).map(|link| {
                    link.manager = own;
                    link.up.end = Some(to_handler);
                });
                if taken.is_none() {
                    return;
                }
                net.send(own, worker, Message::Answer { call, answer: Answer::Taken });
                let serving = manager.session(node, inbound, outbound);
                tokio::pin!(serving);
                let ended = loop {
                    tokio::select! {
                        ended = &mut serving => break ended,
                        Some(message) = from_handler.recv() => self.down(link, Ok(message)),
                    }
                };
                self.down(link, Err(ended.to_string().into()));
            }
            Some(host) if hops == 0 => {
                net.send(own, host, Message::Open { call, link, node, hops: 1 });
            }
            Some(_) | None => refused(&net),
        }
    }

    fn open(
        &self,
        (worker, tracker): (HostId, AssignmentTracker),
        manager: HostId,
        end: mpsc::Sender<Down>,
    ) -> u64 {
        let number = self.1.number();
        let (up, down) = (Queue::new(None), Queue::new(Some(end)));
        let received = Assignments::default();
        let link = Link { worker, manager, up, down, received, tracker, stalled_since: None };
        self.lock().insert(number, link);
        number
    }

    fn up(&self, link: u64, message: FromWorker) {
        let at = self.2.now() + self.1.stream_delay();
        if let Some(link) = self.lock().get_mut(&link) {
            if let FromWorker::Reports(sent) = &message {
                link.tracker.report(&link.received, &sent.reports);
            }
            link.up.push(at, message);
        }
    }

    fn hang_up(&self, link: u64) {
        if let Some(link) = self.lock().get_mut(&link) {
            link.up.closed = true;
        }
    }

    fn down(&self, link: u64, message: Down) {
        let at = self.2.now() + self.1.stream_delay();
        if let Some(link) = self.lock().get_mut(&link) {
            link.down.closed = message.is_err();
            link.down.push(at, message);
        }
    }

    /// A poisoned lock is safe to use: no change can panic halfway.
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Link>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Link {
    /// Delivers the messages that have arrived at both ends. Returns `false` if one of them is
    /// closed.
    fn flush(&mut self, now: u64) -> bool {
        let (tracker, received) = (&self.tracker, &mut self.received);
        let up = self.up.flush(now, |_| {});
        let down = self.down.flush(now, |message| {
            if let Ok(ToWorker::Assignments(update)) = message {
                tracker.receive(received, update);
            }
        });
        up & down
    }

    /// Reports the reason for the end of the session to the worker.
    fn breaks(&mut self, why: &str) {
        if let Some(end) = &self.down.end {
            // If the queue is full, the session ends without a reason.
            let _ = end.try_send(Err(why.to_owned().into()));
        }
    }
}

pub(super) struct Dialler {
    pub(super) links: Links,
    pub(super) host: HostId,
    pub(super) node: NodeId,
    pub(super) tracker: AssignmentTracker,
}

impl Dial for Dialler {
    async fn dial(&mut self, manager: SocketAddr) -> Result<Pipe, Ended> {
        let to = super::ids::host_at(&manager.to_string());
        let to = to.ok_or_else(|| "no host has this address".to_owned())?;
        let (to_worker, down) = mpsc::channel(QUEUE);
        let link = self.links.open((self.host, self.tracker.clone()), to, to_worker);
        let (net, node) = (&self.links.1, self.node);
        let pending = net.ask(self.host, to, |call| Message::Open { call, link, node, hops: 0 });
        match pending.answer(OPEN_TIMEOUT).await {
            Some(Answer::Taken) => {}
            other => {
                self.links.lock().remove(&link);
                return Err(format!("{manager} rejected the session: {other:?}").into());
            }
        }
        let (up, mut outgoing) = mpsc::channel(QUEUE);
        let (links, tracker) = (self.links.clone(), self.tracker.clone());
        // This task ends with the session, which drops the sender.
        tokio::spawn(async move {
            while let Some(message) = outgoing.recv().await {
                if let FromWorker::Applied(revision) = &message {
                    tracker.applied(*revision);
                }
                links.up(link, message);
            }
            links.hang_up(link);
        });
        Ok(Pipe { up, down })
    }
}
