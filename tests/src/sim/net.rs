//! Simulated network, which can delay, lose, duplicate and reorder messages, and can be cut in one
//! or both directions.
//!
//! Every message takes at least one step. Hosts can therefore be advanced one after the other, and
//! their order does not affect the result.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::sync::oneshot;
use weft_manager::store::{Peer, Transport, TransportError};

use super::{
    TICK,
    clock::{SimClock, millis},
    ids::{HostId, host_at},
    message::{Answer, Message},
};

/// One-way delay between regions, in milliseconds.
const DISTANT_DELAY: u64 = 75;
/// Bytes per millisecond between regions: 20 Mbit/s.
const DISTANT_RATE: u64 = 2_500;

#[derive(Debug)]
pub(super) struct Arrival {
    pub(super) from: HostId,
    pub(super) to: HostId,
    pub(super) message: Message,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Impairment {
    /// Inverse probability of a lost message; 0 for none.
    pub(super) loss: u32,
    /// Inverse probability of a duplicated message; 0 for none.
    pub(super) duplicated: u32,
    /// Maximum delay in addition to one step.
    pub(super) jitter: Duration,
    /// Whether hosts are in different regions, with [`DISTANT_DELAY`] and [`DISTANT_RATE`].
    pub(super) distant: bool,
}

impl Impairment {
    pub(super) const NONE: Self =
        Self { loss: 0, duplicated: 0, jitter: Duration::ZERO, distant: false };
}

/// The network. Clones are the same one.
#[derive(Clone)]
pub(super) struct Net(Arc<Mutex<NetState>>);

struct NetState {
    clock: SimClock,
    random: StdRng,
    impairment: Impairment,
    /// Directions that are cut, as source and destination.
    cut: BTreeSet<(HostId, HostId)>,
    /// Messages in transit, by time of arrival and then in the order of sending.
    in_transit: BTreeMap<(u64, u64), Arrival>,
    pending: BTreeMap<u64, oneshot::Sender<Answer>>,
    /// Last number that was used for a message or call.
    last: u64,
}

impl Net {
    pub(super) fn new(clock: SimClock, seed: u64) -> Self {
        Self(Arc::new(Mutex::new(NetState {
            clock,
            random: StdRng::seed_from_u64(seed),
            impairment: Impairment::NONE,
            cut: BTreeSet::new(),
            in_transit: BTreeMap::new(),
            pending: BTreeMap::new(),
            last: 0,
        })))
    }

    pub(super) fn set_impairment(&self, impairment: Impairment) {
        self.lock().impairment = impairment;
    }

    /// Drops all messages in one direction.
    pub(super) fn cut(&self, from: HostId, to: HostId) {
        self.lock().cut.insert((from, to));
    }

    pub(super) fn heal(&self) {
        self.lock().cut.clear();
    }

    /// Returns whether messages can pass in this direction.
    pub(super) fn passes(&self, from: HostId, to: HostId) -> bool {
        !self.lock().cut.contains(&(from, to))
    }

    pub(super) fn send(&self, from: HostId, to: HostId, message: Message) {
        self.lock().send(from, to, message);
    }

    /// Sends a request, which `message` builds from the number of the call.
    pub(super) fn ask(
        &self,
        from: HostId,
        to: HostId,
        message: impl FnOnce(u64) -> Message,
    ) -> PendingCall {
        let mut state = self.lock();
        let call = state.number();
        let (sender, answer) = oneshot::channel();
        state.pending.insert(call, sender);
        state.send(from, to, message(call));
        PendingCall { call, answer, net: self.clone() }
    }

    /// Returns the latency of a message in a stream, including retransmissions.
    pub(super) fn stream_delay(&self) -> u64 {
        self.lock().stream_delay()
    }

    pub(super) fn number(&self) -> u64 {
        self.lock().number()
    }

    /// Returns the messages that arrive now. Those for paused hosts are delayed.
    pub(super) fn arrived(&self, paused: impl Fn(HostId) -> bool) -> Vec<Arrival> {
        let mut state = self.lock();
        let now = state.clock.now();
        let later = state.in_transit.split_off(&(now + 1, 0));
        let due = std::mem::replace(&mut state.in_transit, later);
        let mut arrived = Vec::new();
        for (key, arrival) in due {
            if state.cut.contains(&(arrival.from, arrival.to)) {
                continue;
            }
            if paused(arrival.to) {
                state.in_transit.insert((now + millis(TICK), key.1), arrival);
            } else {
                arrived.push(arrival);
            }
        }
        arrived
    }

    /// Delivers a response to the pending call.
    pub(super) fn answered(&self, call: u64, answer: Answer) {
        let caller = self.lock().pending.remove(&call);
        if let Some(caller) = caller {
            // The caller may just have reached its timeout.
            let _ = caller.send(answer);
        }
    }

    /// A poisoned lock is safe to use: no change can panic halfway.
    fn lock(&self) -> MutexGuard<'_, NetState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl NetState {
    fn number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    fn one_in(&mut self, count: u32) -> bool {
        count > 0 && self.random.random_ratio(1, count)
    }

    /// Returns a random latency. Most are short.
    fn delay(&mut self) -> u64 {
        let late = self.random.random::<f64>().powi(4);
        let distance = if self.impairment.distant { DISTANT_DELAY } else { 0 };
        distance + millis(TICK + self.impairment.jitter.mul_f64(late))
    }

    fn stream_delay(&mut self) -> u64 {
        /// Minimum retransmission timeout of TCP, in milliseconds.
        const RETRANSMIT_TIMEOUT: u64 = 200;
        let mut delay = self.delay();
        while self.one_in(self.impairment.loss) {
            delay += RETRANSMIT_TIMEOUT;
        }
        delay
    }

    fn send(&mut self, from: HostId, to: HostId, message: Message) {
        let transmission = match &message {
            Message::Raft { bytes, .. } if self.impairment.distant => {
                bytes.len() as u64 / DISTANT_RATE
            }
            _ => 0,
        };
        let copies = 1 + u8::from(self.one_in(self.impairment.duplicated));
        for _ in 0..copies {
            if self.one_in(self.impairment.loss) {
                continue;
            }
            let key = (self.clock.now() + transmission + self.delay(), self.number());
            self.in_transit.insert(key, Arrival { from, to, message: message.clone() });
        }
    }
}

/// Request without a response so far. Dropping it cancels the call.
pub(super) struct PendingCall {
    call: u64,
    answer: oneshot::Receiver<Answer>,
    net: Net,
}

impl PendingCall {
    pub(super) async fn answer(mut self, timeout: Duration) -> Option<Answer> {
        tokio::time::timeout(timeout, &mut self.answer).await.ok()?.ok()
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        self.net.lock().pending.remove(&self.call);
    }
}

/// Connection of one manager's store to the others.
#[derive(Clone)]
pub(super) struct RaftTransport {
    pub(super) net: Net,
    pub(super) host: HostId,
    /// Member number in the manager's certificate.
    pub(super) number: u64,
}

impl Transport for RaftTransport {
    async fn call(
        &self,
        to: &Peer,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, TransportError> {
        let address = to.address.clone();
        let unreachable = |reason: &str| TransportError::Unreachable {
            address: to.address.clone(),
            reason: reason.to_owned(),
        };
        let Some(host) = host_at(&address) else {
            return Err(unreachable("no host has this address"));
        };
        let sender = self.number;
        let pending =
            self.net.ask(self.host, host, |call| Message::Raft { call, sender, bytes: request });
        match pending.answer(deadline).await {
            Some(Answer::Raft(bytes)) => Ok(bytes),
            Some(Answer::Api(_) | Answer::Local(_) | Answer::Taken) => {
                Err(unreachable("unexpected response"))
            }
            Some(Answer::Refused) => Err(unreachable("connection refused")),
            None => Err(TransportError::Timeout { after: deadline }),
        }
    }
}
