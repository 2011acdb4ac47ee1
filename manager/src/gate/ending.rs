//! Streams that end when the caller loses its permission.
//!
//! A stream may last for days, and a removed node must not receive anything more. So the request
//! and response bodies of streams are watched by one future, which checks the permission
//! whenever a caller may have lost one.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared, select},
};
use http::{Request, Response};
use http_body::{Body as HttpBody, Frame};
use tonic::{Status, body::Body};

use super::{CallTarget, Credential, Rule, Shape, admit, forward::trailers, holdings::Holdings};
use crate::{manager::Manager, shared::Core};

/// Resolves to the reason when a stream must end.
pub(super) type EndSignal = Shared<BoxFuture<'static, Status>>;

/// Wraps the request if it is a stream that must end when the caller loses its permission.
pub(super) fn with_end_signal(
    rule: &'static Rule,
    credential: &Credential,
    manager: Option<&Manager>,
    lapse: Option<EndSignal>,
    request: Request<Body>,
) -> (Request<Body>, Option<EndSignal>) {
    // An administrator's access to the node's own containers does not depend on the state.
    let of_cluster = matches!(credential, Credential::Certificate { .. });
    let of_node = matches!(rule.place, CallTarget::Node | CallTarget::Named);
    let by_state = manager
        .filter(|_| rule.shape == Shape::Stream && (!of_node || of_cluster))
        .map(|manager| end_signal(Arc::clone(&manager.core), credential.clone(), rule));
    let Some(end_signal) = first_of(by_state, lapse.filter(|_| rule.shape == Shape::Stream)) else {
        return (request, None);
    };
    let of_request = end_signal.clone();
    (request.map(|body| ending_request(body, of_request)), Some(end_signal))
}

pub(super) fn first_of(one: Option<EndSignal>, other: Option<EndSignal>) -> Option<EndSignal> {
    let first = |one, other| select(one, other).map(|it| it.factor_first().0).boxed().shared();
    one.into_iter().chain(other).reduce(first)
}

/// Waits until `credential` no longer allows `rule`, or the manager shuts down.
fn end_signal(core: Arc<Core>, credential: Credential, rule: &'static Rule) -> EndSignal {
    let watched = async move {
        let cluster = core.cluster.to_string();
        let mut changes = core.restrictions.subscribe();
        let mut first = None;
        loop {
            // A state that lived across the wait would stay in memory, one for each stream.
            {
                let state = core.store.view();
                let caller = match admit(rule, &credential, Some(&cluster), Some(&state)) {
                    Ok(caller) => caller,
                    Err(denied) => return denied.into(),
                };
                let held = first.get_or_insert_with(|| Holdings::of(caller.grant(), &state));
                if let Some(why) = held.loss(rule, caller.grant(), &state) {
                    return Status::unavailable(why);
                }
            }
            tokio::select! {
                () = core.closing.cancelled() => return stopped(),
                changed = changes.changed() => if changed.is_err() {
                    return stopped();
                },
            }
        }
    };
    watched.boxed().shared()
}

fn stopped() -> Status {
    Status::unavailable("this manager is shutting down")
}

/// Wraps a request body, which ends with an error once `end_signal` is ready.
fn ending_request(body: Body, end_signal: EndSignal) -> Body {
    Body::new(EndingBody { body, end_signal: Some(end_signal), make_end: Err })
}

/// Lets a response end with the status as its trailers once `end_signal` is ready.
pub(super) fn ending_response(
    response: Response<Body>,
    end_signal: Option<EndSignal>,
) -> Response<Body> {
    if end_signal.is_none() {
        return response;
    }
    let make_end = |status| Ok(Frame::trailers(trailers(&status)));
    response.map(|body| Body::new(EndingBody { body, end_signal, make_end }))
}

struct EndingBody {
    body: Body,
    /// `None` after it was ready.
    end_signal: Option<EndSignal>,
    make_end: fn(Status) -> Result<Frame<Bytes>, Status>,
}

impl HttpBody for EndingBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let Some(end_signal) = &mut this.end_signal else { return Poll::Ready(None) };
        if let Poll::Ready(status) = Pin::new(end_signal).poll(cx) {
            this.end_signal = None;
            return Poll::Ready(Some((this.make_end)(status)));
        }
        Pin::new(&mut this.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.end_signal.is_none() || self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        // The body may end at any time, so its own hint could be too large.
        http_body::SizeHint::default()
    }
}
