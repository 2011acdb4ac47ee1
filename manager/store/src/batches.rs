//! Group commit: proposals that arrive while others are being committed enter the log together, and
//! share their disk syncs and messages.

use std::time::Duration;

use futures::stream::{BoxStream, FuturesUnordered, StreamExt as _};
use openraft::error::{ClientWriteError, Fatal, ForwardReason, RaftError};
use openraft::raft::{WriteOption, WriteResponse, WriteResult};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use crate::machine::Raft;
use crate::types::{Blob, TypeConfig};
use crate::{Leadership, Machine};

/// Maximum time for which proposals wait for the previous batch. Between distant managers a commit
/// takes much longer, and without a majority it never ends.
const HOLD: Duration = Duration::from_millis(10);

/// Reasons for not having the outcome of a proposal.
pub(super) enum WriteError {
    Raft(RaftError<TypeConfig, ClientWriteError<TypeConfig>>),
    /// The proposal may be in the log, and may still be committed.
    Unknown(&'static str),
}

impl WriteError {
    pub(super) const NO_MAJORITY: Self = Self::Unknown("the majority did not answer in time");
    const STOPPED: Self = Self::Unknown("this manager has stopped");

    pub(super) fn is_expired_lease(&self) -> bool {
        matches!(
            self,
            Self::Raft(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))
                if forward.reason == ForwardReason::LeaseExpired
        )
    }
}

pub(super) type Written = Result<WriteResponse<TypeConfig>, WriteError>;
type Results = BoxStream<'static, Result<WriteResult<TypeConfig>, Fatal<TypeConfig>>>;

pub(super) struct Queued {
    proposal: Blob,
    caller: oneshot::Sender<Written>,
}

/// The proposals that wait for the next batch. The callers limit their number.
pub(super) struct Queue(mpsc::UnboundedSender<Queued>);

impl Queue {
    /// Returns the queue, and the task that writes its proposals in order.
    pub(super) fn new<M: Machine>(
        raft: Raft<M>,
        leadership: watch::Receiver<Leadership>,
    ) -> (Self, impl Future<Output = ()> + Send + use<M>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self(sender), run(raft, leadership, receiver))
    }

    pub(super) async fn write(&self, proposal: Blob) -> Written {
        let (caller, written) = oneshot::channel();
        let queued = self.0.send(Queued { proposal, caller });
        queued.map_err(|_| WriteError::Raft(RaftError::Fatal(Fatal::Stopped)))?;
        written.await.unwrap_or(Err(WriteError::STOPPED))
    }
}

async fn run<M: Machine>(
    raft: Raft<M>,
    leadership: watch::Receiver<Leadership>,
    mut queue: mpsc::UnboundedReceiver<Queued>,
) {
    let mut in_flight = FuturesUnordered::new();
    let (mut first, mut held_until) = (None, Instant::now());
    loop {
        tokio::select! {
            biased;
            Some(()) = in_flight.next() => {}
            next = queue.recv(), if first.is_none() => match next {
                Some(next) => first = Some(next),
                None => return,
            },
            () = sleep_until(held_until), if first.is_some() => {}
        }
        if first.is_none() || !in_flight.is_empty() && Instant::now() < held_until {
            continue;
        }
        let batch = first.take().into_iter().chain(std::iter::from_fn(|| queue.try_recv().ok()));
        let (proposals, callers): (Vec<_>, Vec<_>) =
            batch.map(|queued| (queued.proposal, queued.caller)).unzip();
        match raft.client_write_many(proposals, WriteOption::default()).await {
            Ok(results) => in_flight.push(answer(callers, results, leadership.clone())),
            Err(fatal) => callers.into_iter().for_each(|caller| {
                let _ = caller.send(Err(WriteError::Raft(RaftError::Fatal(fatal.clone()))));
            }),
        }
        held_until = Instant::now() + HOLD;
    }
}

async fn answer(
    callers: Vec<oneshot::Sender<Written>>,
    results: Results,
    mut leadership: watch::Receiver<Leadership>,
) {
    // The library keeps the proposals of a leader without a majority until there is another leader.
    let quorum_lost = async {
        let led = leadership.borrow().is_leader();
        if !led || leadership.wait_for(|now| now.leader.is_none()).await.is_err() {
            std::future::pending().await
        }
    };
    let mut results = std::pin::pin!(results.take_until(quorum_lost));
    for caller in callers {
        let written = match results.next().await {
            Some(Ok(Ok(response))) => Ok(response),
            Some(Ok(Err(refusal))) => Err(WriteError::Raft(RaftError::APIError(refusal))),
            // Dropping the callers tells them that the engine has stopped.
            Some(Err(_)) => return,
            None => Err(WriteError::NO_MAJORITY),
        };
        // A caller that has timed out no longer listens.
        let _ = caller.send(written);
    }
}
