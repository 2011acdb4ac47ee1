//! Sends messages: the Raft library's network on top of [`Transport`].

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Either, select};
use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use openraft::error::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{
    RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use rand::RngExt;
use tokio::time::Instant;

use crate::codec;
use crate::context::RaftContext;
use crate::message::{Answer, Body, Response, SNAPSHOT_PIECE_BYTES, SnapshotPiece};
use crate::runtime::{LONG_DEADLINE, SHORT_DEADLINE, SeededTokio};
use crate::types::{Blob, NodeRecord, Snapshot, TypeConfig, Vote};
use crate::{Peer, Transport, TransportError};

/// Timeout for a piece of a snapshot. It does not delay heartbeats, which are sent separately.
const PIECE_DEADLINE: Duration = Duration::from_secs(10);
/// Slowest supported installation of a snapshot in bytes per second. The last piece is answered
/// only after the snapshot was installed and synced.
const SLOWEST_INSTALL: u64 = 1_000_000;

/// Slowest supported line in bytes per second: entries arrive before they are sent again.
const SLOWEST_LINE: u64 = 100_000;

/// Time for which a new commit point waits for entries to travel with. Sent alone, it would delay
/// the next write by a round trip.
const COMMIT_DELAY: Duration = Duration::from_millis(5);

type Sent<T> = Result<T, RPCError<TypeConfig>>;

pub(crate) struct Network<T> {
    pub(crate) transport: T,
    pub(crate) context: Arc<RaftContext>,
}

impl<T: Transport> RaftNetworkFactory<TypeConfig> for Network<T> {
    type Network = Client<T>;

    async fn new_client(&mut self, target: u64, node: &NodeRecord) -> Client<T> {
        Client {
            transport: self.transport.clone(),
            context: self.context.clone(),
            target,
            record: node.clone(),
            backoff: Duration::ZERO,
        }
    }
}

pub(crate) struct Client<T> {
    transport: T,
    context: Arc<RaftContext>,
    target: u64,
    record: NodeRecord,
    /// Added to the timeout of entries and heartbeats after one was missed, so that the answer of a
    /// slow manager gets through.
    backoff: Duration,
}

/// Reasons for not getting a usable answer.
#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error("manager {peer} refused: {reason}")]
    Refused { peer: u64, reason: String },
    #[error("this store is excluded from the cluster: {reason}")]
    Condemned { reason: String },
    #[error("manager {peer} sent an unexpected type of answer")]
    WrongAnswer { peer: u64 },
    #[error("{0}")]
    Codec(#[from] codec::CodecError),
}

impl<T: Transport> Client<T> {
    /// Sends a message, checks the sender of the answer, and returns it.
    async fn call(&self, body: Body, deadline: Duration) -> Result<Answer, CallError> {
        if let Some(refusal) = self.context.condemned().borrow().as_ref() {
            // An excluded store must not ask for votes or lead either.
            return Err(CallError::Condemned { reason: refusal.to_string() });
        }
        let request = self.context.request(self.target, self.record.incarnation, body);
        let bytes = Bytes::from(codec::encode("a message", &request)?);
        let address = self.context.address(self.target);
        let address = address.unwrap_or_else(|| self.record.address.clone());
        let peer = Peer { number: self.target, address };
        let deadline = deadline + Duration::from_millis(bytes.len() as u64 * 1000 / SLOWEST_LINE);
        let called = self.transport.call(&peer, bytes, deadline);
        let answer = tokio::time::timeout(deadline, called)
            .await
            .map_err(|_| TransportError::Timeout { after: deadline })??;
        let response: Response = codec::decode("an answer", &answer)?;
        let refused = |reason: &dyn std::fmt::Display| CallError::Refused {
            peer: self.target,
            reason: reason.to_string(),
        };
        if response.from != self.target {
            return Err(refused(&format_args!("manager {} answered", response.from)));
        }
        self.context.answers(self.target);
        self.context.note_space(self.target, response.space);
        match response.result {
            Ok(answer) => {
                self.context
                    .admit(self.target, response.shown)
                    .map_err(|refusal| refused(&refusal))?;
                self.context.accepted_by(self.target);
                Ok(answer)
            }
            Err(refusal) => {
                self.context.refused_by(self.target, &refusal);
                Err(refused(&refusal))
            }
        }
    }

    fn rpc_error(&self, action: RPCTypes, error: &CallError) -> RPCError<TypeConfig> {
        match error {
            CallError::Transport(TransportError::Timeout { after }) => {
                let (id, target) = (self.context.number, self.target);
                RPCError::Timeout(Timeout { action, id, target, timeout: *after })
            }
            CallError::Transport(TransportError::Interrupted { .. }) => {
                RPCError::Network(NetworkError::new(error))
            }
            CallError::Transport(TransportError::Unreachable { .. })
            | CallError::Refused { .. }
            | CallError::Condemned { .. }
            | CallError::WrongAnswer { .. }
            | CallError::Codec(_) => RPCError::Unreachable(Unreachable::new(error)),
        }
    }

    fn wrong(&self, action: RPCTypes) -> RPCError<TypeConfig> {
        self.rpc_error(action, &CallError::WrongAnswer { peer: self.target })
    }

    async fn ballot(&self, body: Body) -> Sent<VoteResponse<TypeConfig>> {
        let asked = Instant::now();
        self.context.lag().postpone_election(asked);
        // No other message waits for this one, and a late answer shows how slow the managers are.
        match self.call(body, LONG_DEADLINE).await {
            Ok(Answer::Vote(response)) => {
                self.context.lag().record_ballot(self.target, asked.elapsed(), Instant::now());
                Ok(response)
            }
            Ok(
                Answer::Append(_) | Answer::Transfer(_) | Answer::Piece | Answer::Snapshot { .. },
            ) => Err(self.wrong(RPCTypes::Vote)),
            Err(error) => {
                self.context.lag().record_missing_ballot(self.target, Instant::now());
                Err(self.rpc_error(RPCTypes::Vote, &error))
            }
        }
    }

    /// Sends a snapshot in pieces; the answer to the last one completes it.
    async fn send_snapshot(&self, vote: Vote, bytes: &Bytes) -> Sent<SnapshotResponse<TypeConfig>> {
        let action = RPCTypes::InstallSnapshot;
        let transfer = {
            use openraft::AsyncRuntime;
            SeededTokio::thread_rng().random()
        };
        let mut offset = 0;
        loop {
            let end = bytes.len().min(offset + SNAPSHOT_PIECE_BYTES);
            let last = end == bytes.len();
            let piece = SnapshotPiece {
                vote,
                transfer,
                offset: offset as u64,
                total: bytes.len() as u64,
                bytes: Blob(bytes.slice(offset..end)),
            };
            let install = if last { piece.total / SLOWEST_INSTALL } else { 0 };
            let deadline = PIECE_DEADLINE + Duration::from_secs(install);
            match self.call(Body::Snapshot(piece), deadline).await {
                // The peer has seen a newer leader. This can happen before the last piece, too.
                Ok(Answer::Snapshot { vote }) => return Ok(SnapshotResponse { vote }),
                Ok(Answer::Piece) if !last => offset = end,
                Ok(Answer::Piece | Answer::Append(_) | Answer::Vote(_) | Answer::Transfer(_)) => {
                    return Err(self.wrong(action));
                }
                Err(error) => return Err(self.rpc_error(action, &error)),
            }
        }
    }
}

impl<T: Transport> RaftNetworkV2<TypeConfig> for Client<T> {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Sent<AppendResult<TypeConfig>> {
        let action = RPCTypes::AppendEntries;
        let lag = self.context.lag().get(Instant::now());
        let deadline = (SHORT_DEADLINE + lag + self.backoff).min(LONG_DEADLINE);
        let previous = rpc.prev_log_id;
        let last = rpc.last_log_id();
        let answer = self.call(Body::Append(rpc), deadline).await;
        let is_late = matches!(answer, Err(CallError::Transport(TransportError::Timeout { .. })));
        self.backoff = if is_late { deadline } else { Duration::ZERO };
        match answer {
            Ok(Answer::Append(appended)) => {
                appended.into_result(previous, last).ok_or_else(|| self.wrong(action))
            }
            Ok(Answer::Vote(_) | Answer::Transfer(_) | Answer::Piece | Answer::Snapshot { .. }) => {
                Err(self.wrong(action))
            }
            Err(error) => Err(self.rpc_error(action, &error)),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Sent<BoxStream<'s, Sent<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let requests = stream::unfold(requests.fuse(), |mut requests| async move {
            let mut request = requests.next().await?;
            // The next request has the same or a later commit point. A heartbeat has no next one.
            if request.entries.is_empty()
                && let Ok(Some(next)) = tokio::time::timeout(COMMIT_DELAY, requests.next()).await
            {
                request = next;
            }
            Some((request, requests))
        });
        stream_append_sequential(self, Box::pin(requests), option)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Sent<VoteResponse<TypeConfig>> {
        self.ballot(Body::Vote(rpc.into())).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Sent<VoteResponse<TypeConfig>> {
        self.ballot(Body::PreVote(rpc.into())).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sending = std::pin::pin!(self.send_snapshot(vote, &snapshot.snapshot));
        let cancel = std::pin::pin!(cancel);
        match select(sending, cancel).await {
            Either::Left((sent, _)) => Ok(sent?),
            Either::Right((closed, _)) => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Sent<TransferLeaderResponse<TypeConfig>> {
        let action = RPCTypes::TransferLeader;
        match self.call(Body::Transfer(rpc), SHORT_DEADLINE).await {
            Ok(Answer::Transfer(response)) => Ok(response),
            Ok(Answer::Append(_) | Answer::Vote(_) | Answer::Piece | Answer::Snapshot { .. }) => {
                Err(self.wrong(action))
            }
            Err(error) => Err(self.rpc_error(action, &error)),
        }
    }
}
