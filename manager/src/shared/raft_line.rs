//! A connection for Raft messages. Messages travel on open streams, one at a time on each: a call of
//! its own would cost three packets and a new authorization for each message.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming, transport::Channel};
use weft_proto::v1::{RaftCallRequest, RaftCallResponse, raft_service_client::RaftServiceClient};

/// Time for which a stream is used. The receiver ends it after twice that, so that the sender's
/// certificate is checked again.
pub(crate) const STREAM_LIFETIME: Duration = Duration::from_secs(5);
/// Time for which single calls are used after a stream has failed.
const STREAM_RETRY: Duration = Duration::from_secs(1);

pub(crate) struct RaftLine {
    channel: Channel,
    /// On a slow line, a large message may take longer than a stream lasts.
    is_for_large: bool,
    streams: Mutex<Streams>,
}

#[derive(Default)]
struct Streams {
    idle: Vec<Exchange>,
    failed: Option<Instant>,
}

struct Exchange {
    opened: Instant,
    requests: mpsc::Sender<RaftCallRequest>,
    responses: Streaming<RaftCallResponse>,
}

impl RaftLine {
    pub(super) fn new(channel: Channel, is_for_large: bool) -> Self {
        Self { channel, is_for_large, streams: Mutex::default() }
    }

    /// Sends a message and returns the answer. If the future is dropped, so is its stream, which
    /// would deliver the answer to the next caller.
    pub(super) async fn call(&self, request: RaftCallRequest) -> Result<RaftCallResponse, Status> {
        let has_failed =
            self.streams.lock().failed.is_some_and(|failed| failed.elapsed() < STREAM_RETRY);
        if !self.is_for_large && !has_failed {
            if let Some(response) = self.exchange(request.clone()).await {
                return Ok(response);
            }
            // A new store accepts only single calls until it has the sender in its state.
            // Raft tolerates a message that arrives twice.
            *self.streams.lock() = Streams { idle: Vec::new(), failed: Some(Instant::now()) };
        }
        Ok(RaftServiceClient::new(self.channel.clone()).call(request).await?.into_inner())
    }

    async fn exchange(&self, request: RaftCallRequest) -> Option<RaftCallResponse> {
        let mut stream = match self.take_idle() {
            Some(stream) => {
                stream.requests.try_send(request).ok()?;
                stream
            }
            None => {
                let (requests, queued) = mpsc::channel(1);
                requests.try_send(request).ok()?;
                let opened = Instant::now();
                let mut client = RaftServiceClient::new(self.channel.clone());
                let responses = client.exchange(ReceiverStream::new(queued)).await.ok()?;
                Exchange { opened, requests, responses: responses.into_inner() }
            }
        };
        let response = stream.responses.message().await.ok()??;
        self.streams.lock().idle.push(stream);
        Some(response)
    }

    fn take_idle(&self) -> Option<Exchange> {
        let mut streams = self.streams.lock();
        streams.idle.retain(|stream| stream.opened.elapsed() < STREAM_LIFETIME);
        streams.idle.pop()
    }
}
