//! The body of a response.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use crate::{
    activity::{Activity, Waiting},
    download::Download,
    upstream::Lease,
};

pub enum Answer {
    Own(Option<Bytes>),
    Relayed {
        body: Incoming,
        activity: Arc<Activity>,
        waiting: Option<Waiting>,
        download: Option<Box<Download>>,
        _lease: Lease,
    },
}

impl Body for Answer {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Self::Own(text) => Poll::Ready(text.take().map(|text| Ok(Frame::data(text)))),
            Self::Relayed { body, activity, waiting, download, .. } => {
                let frame = Pin::new(body).poll_frame(context);
                activity.progress();
                if let Some(download) = download {
                    download.set_silent(frame.is_pending());
                    download.is_broken |= matches!(frame, Poll::Ready(Some(Err(_))));
                }
                *waiting = frame.is_pending().then(|| activity.wait_for_task());
                frame
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Own(text) => text.is_none(),
            Self::Relayed { body, .. } => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Own(text) => SizeHint::with_exact(text.as_ref().map_or(0, Bytes::len) as u64),
            Self::Relayed { body, .. } => body.size_hint(),
        }
    }
}
