//! A read-only HTTP server, for the metrics and the web page.

use std::{convert::Infallible, io::ErrorKind, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::Context as _;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header, request::Parts};
use http_body_util::Full;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
};
use tokio_util::task::AbortOnDropHandle;

use crate::listen::PendingAddresses;

/// Maximum number of connections; others wait to be accepted.
const CONNECTIONS: usize = 16;
/// Timeout for reading the request headers.
const HEAD: Duration = Duration::from_secs(5);
/// Maximum lifetime of a connection; clients reconnect.
const LIFE: Duration = Duration::from_secs(300);
/// Pause after a failed accept, for example without free file descriptors.
const PAUSE: Duration = Duration::from_millis(100);

pub type Page = Response<Full<Bytes>>;

/// Answers GET and HEAD requests.
pub trait Site: Send + Sync + 'static {
    fn get(&self, request: &Parts) -> impl Future<Output = Page> + Send;
}

pub struct Server {
    flag: &'static str,
    pub address: SocketAddr,
    /// `None` if this host does not have the address yet.
    listener: Option<TcpListener>,
}

impl Server {
    /// Binds the address of `flag`, if it is set, so that the daemon fails to start if it is in use.
    pub async fn bind(
        what: &str,
        flag: &'static str,
        address: Option<SocketAddr>,
    ) -> anyhow::Result<Option<Self>> {
        let Some(address) = address else { return Ok(None) };
        let listener = match TcpListener::bind(address).await {
            Err(error) if error.kind() == ErrorKind::AddrNotAvailable => None,
            bound => {
                Some(bound.with_context(|| format!("cannot serve {what} on {address} ({flag})"))?)
            }
        };
        Ok(Some(Self { flag, address, listener }))
    }

    /// Serves `site` once the host has the address. Dropping the handle closes all connections.
    pub fn spawn(self, waiting: &PendingAddresses, site: impl Site) -> AbortOnDropHandle<()> {
        let waiting = waiting.clone();
        AbortOnDropHandle::new(tokio::spawn(async move {
            let listener = match self.listener {
                Some(listener) => listener,
                None => waiting.bind(self.flag, self.address).await,
            };
            serve(listener, Arc::new(site)).await;
        }))
    }
}

async fn serve(listener: TcpListener, site: Arc<impl Site>) {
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
    let answer = service_fn(move |request: Request<Incoming>| {
        let site = Arc::clone(&site);
        let (request, _) = request.into_parts();
        async move {
            Ok::<_, Infallible>(match request.method {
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
    let mut page = Response::new(Full::new(body.into()));
    page.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(kind));
    page
}

pub fn plain(status: StatusCode, text: &str) -> Page {
    let mut response = Response::new(Full::from(text.to_owned()));
    *response.status_mut() = status;
    response
}
