//! The body of a request, which fails if it arrives too slowly.

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::{
    sync::oneshot,
    time::{Sleep, sleep, timeout},
};

use crate::refusal::Refusal;

/// The bytes that earn a client more time.
const PROGRESS: usize = 1024;

/// How long the rest of a body is read after its task has stopped reading.
const LINGER: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct Upload {
    /// `None` if it is empty, or has ended.
    body: Option<Incoming>,
    patience: Option<Duration>,
    deadline: Option<Pin<Box<Sleep>>>,
    received: usize,
    /// Dropped with the upload, when all of it is sent.
    unsent: Option<oneshot::Sender<()>>,
}

impl Upload {
    pub fn new(body: Incoming, patience: Option<Duration>) -> Self {
        let body = Some(body).filter(|body| !body.is_end_stream());
        Self { body, patience, deadline: None, received: 0, unsent: None }
    }

    /// Returns a future that is ready when the body has been sent.
    pub fn sent(&mut self) -> impl Future<Output = ()> + use<> {
        let (sender, receiver) = self.body.is_some().then(oneshot::channel).unzip();
        self.unsent = sender;
        async {
            if let Some(receiver) = receiver {
                let _ = receiver.await;
            }
        }
    }
}

/// Clients that are cut off while they send often miss the response.
impl Drop for Upload {
    fn drop(&mut self) {
        // A stream of gRPC has no patience, and ends with its response.
        let rest = self.body.take().filter(|body| self.patience.is_some() && !body.is_end_stream());
        if let Some(mut rest) = rest {
            tokio::spawn(timeout(LINGER, async move {
                while let Some(Ok(_)) = poll_fn(|it| Pin::new(&mut rest).poll_frame(it)).await {}
            }));
        }
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Refusal;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Refusal>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let Poll::Ready(frame) = Pin::new(body).poll_frame(context) else {
            let Some(patience) = self.patience else { return Poll::Pending };
            let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(patience)));
            ready!(deadline.as_mut().poll(context));
            self.body = None;
            return Poll::Ready(Some(Err(Refusal::SlowUpload)));
        };
        self.body.take_if(|_| !matches!(frame, Some(Ok(_))));
        // Trailers are dropped, because some servers add them to the headers.
        let frame = frame.transpose().map_err(|_| Refusal::BrokenUpload)?.filter(Frame::is_data);
        self.received += frame.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len);
        if self.received >= PROGRESS {
            (self.deadline, self.received) = (None, 0);
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::with_exact(0), Body::size_hint)
    }
}
