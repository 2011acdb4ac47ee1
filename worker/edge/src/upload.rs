//! The body of a request, which fails if it arrives too slowly.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::{Sleep, sleep};

use crate::refusal::Refusal;

/// The bytes that earn a client more time.
const PROGRESS: usize = 1024;

pub struct Upload {
    body: Incoming,
    patience: Option<Duration>,
    deadline: Option<Pin<Box<Sleep>>>,
    received: usize,
}

impl Upload {
    pub fn new(body: Incoming, patience: Option<Duration>) -> Self {
        Self { body, patience, deadline: None, received: 0 }
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Refusal;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Refusal>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
            let Some(patience) = self.patience else { return Poll::Pending };
            let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(patience)));
            return deadline.as_mut().poll(context).map(|()| Some(Err(Refusal::SlowUpload)));
        };
        // Trailers are dropped, because some servers add them to the headers.
        let frame = frame.transpose().map_err(|_| Refusal::BrokenUpload)?.filter(Frame::is_data);
        self.received += frame.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len);
        if self.received >= PROGRESS {
            (self.deadline, self.received) = (None, 0);
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
