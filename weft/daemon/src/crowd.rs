//! Keeps the last connections of a unix socket free of followers, so that commands still get one.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use futures::future::{Either, Ready, ready};
use http::{Request, Response};
use tokio::sync::Semaphore;
use tonic::{Code, body::Body};
use tower::{Layer, Service};
use weft_identity::unix::{SPARE_CONNECTIONS, UnixConnected};
use weft_proto::convert::status::hinted;

/// Refuses calls for logs and events while a socket has few connections left.
#[derive(Clone, Debug)]
pub struct CrowdLayer(pub(super) Arc<Semaphore>);

#[derive(Clone, Debug)]
pub struct CrowdService<S> {
    room: Arc<Semaphore>,
    inner: S,
}

impl<S> Layer<S> for CrowdLayer {
    type Service = CrowdService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        CrowdService { room: Arc::clone(&self.0), inner }
    }
}

impl<S: Service<Request<Body>, Response = Response<Body>>> Service<Request<Body>>
    for CrowdService<S>
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let path = request.uri().path();
        let may_follow = path.ends_with("/Logs") || path.ends_with("/Events");
        // The daemon's own clients share their connections, and have limits of their own.
        let pid = request.extensions().get::<UnixConnected>().and_then(|caller| caller.pid);
        let is_own = pid == i32::try_from(std::process::id()).ok();
        if !may_follow || is_own || self.room.available_permits() >= SPARE_CONNECTIONS {
            return Either::Left(self.inner.call(request));
        }
        let message = "too many clients are connected to this daemon";
        let hint = "end some of the commands that follow logs or events";
        Either::Right(ready(Ok(hinted(Code::ResourceExhausted, message, Some(hint)).into_http())))
    }
}
