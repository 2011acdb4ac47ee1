//! A read-only HTTP server, for the web page and the metrics.

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Frame, Incoming},
    header::{CONTENT_TYPE, HeaderValue},
    http::request::Parts,
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

/// Maximum number of connections; others wait to be accepted.
const CONNECTIONS: usize = 64;
/// Timeout for reading the request headers.
const HEAD: Duration = Duration::from_secs(5);
/// Maximum lifetime of a connection; clients reconnect.
const LIFE: Duration = Duration::from_secs(300);
/// Pause after a failed accept, for example without free file descriptors.
const PAUSE: Duration = Duration::from_millis(100);

type Body = UnsyncBoxBody<Bytes, Infallible>;
pub type Page = Response<Body>;

/// Answers GET and HEAD requests.
pub trait Site: Send + Sync + 'static {
    fn get(&self, request: &Parts) -> impl Future<Output = Page> + Send;

    /// Returns whether the other end of a connection may see the site.
    fn admits(&self, _: &TcpStream) -> bool {
        true
    }
}

/// Serves `site` until it is dropped.
pub async fn serve(listener: TcpListener, site: Arc<impl Site>) {
    let mut connections = JoinSet::new();
    loop {
        while connections.len() >= CONNECTIONS {
            connections.join_next().await;
        }
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => drop(connections.spawn(connection(stream, Arc::clone(&site)))),
                Err(error) => {
                    tracing::debug!(%error, "failed to accept an HTTP connection");
                    tokio::time::sleep(PAUSE).await;
                }
            },
            Some(_) = connections.join_next(), if !connections.is_empty() => {}
        }
    }
}

async fn connection(stream: TcpStream, site: Arc<impl Site>) {
    let is_admitted = site.admits(&stream);
    let answer = service_fn(move |request: Request<Incoming>| {
        let site = Arc::clone(&site);
        let (request, _) = request.into_parts();
        async move {
            Ok::<_, Infallible>(match request.method {
                _ if !is_admitted => {
                    plain(StatusCode::FORBIDDEN, "this page belongs to another user\n")
                }
                Method::GET | Method::HEAD => site.get(&request).await,
                _ => plain(StatusCode::METHOD_NOT_ALLOWED, "GET only\n"),
            })
        }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD);
    let serving = http.serve_connection(TokioIo::new(stream), answer);
    // Disconnects and invalid requests are ignored.
    let _ = tokio::time::timeout(LIFE, serving).await;
}

pub fn content(kind: &'static str, body: impl Into<Bytes>) -> Page {
    of_kind(kind, Full::new(body.into()).boxed_unsync())
}

pub(crate) fn streamed(
    kind: &'static str,
    parts: impl Stream<Item = String> + Send + 'static,
) -> Page {
    of_kind(kind, StreamBody::new(parts.map(|part| Ok(Frame::data(part.into())))).boxed_unsync())
}

pub fn plain(status: StatusCode, text: &str) -> Page {
    let mut page = content("text/plain; charset=utf-8", text.to_owned());
    *page.status_mut() = status;
    page
}

fn of_kind(kind: &'static str, body: Body) -> Page {
    let mut page = Response::new(body);
    page.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    page
}
