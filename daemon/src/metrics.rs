//! `--metrics-addr`: serves metrics for Prometheus at `/metrics`, in the OpenMetrics format.
//!
//! Metrics are collected on request, for one request at a time.

mod cluster;

use std::{
    convert::Infallible,
    io::ErrorKind,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use anyhow::Context as _;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Mutex,
    task::JoinSet,
};
use weft_worker::metrics::{self, Family, Series};

use super::node::Node;

/// Path of the metrics.
const PATH: &str = "/metrics";
/// Content type (OpenMetrics 1.0.0, "Text format").
const CONTENT: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// Maximum number of connections; others wait to be accepted.
const CONNECTIONS: usize = 16;
/// Timeout for reading the request headers.
const HEAD: Duration = Duration::from_secs(5);
/// Maximum lifetime of a connection; Prometheus reconnects.
const LIFE: Duration = Duration::from_secs(300);
/// Pause after a failed accept, for example without free file descriptors.
const PAUSE: Duration = Duration::from_millis(100);

/// Binds the address, so that the daemon fails to start if it is in use. Returns `None` if this
/// host does not have the address yet.
///
/// # Errors
/// If the address cannot be bound.
pub async fn bind(address: SocketAddr) -> anyhow::Result<Option<TcpListener>> {
    match TcpListener::bind(address).await {
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => Ok(None),
        bound => bound
            .map(Some)
            .with_context(|| format!("cannot serve metrics on {address} (--metrics-addr)")),
    }
}

/// Serves metrics once `listener` is bound. Dropping the future closes all connections.
pub async fn serve(listener: impl Future<Output = TcpListener>, node: Weak<Node>) {
    let listener = listener.await;
    let scraper = Arc::new(Scraper { node, one: Mutex::new(()) });
    let mut connections = JoinSet::new();
    loop {
        while connections.len() >= CONNECTIONS {
            connections.join_next().await;
        }
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => drop(connections.spawn(connection(stream, Arc::clone(&scraper)))),
                Err(error) => {
                    tracing::debug!(%error, "failed to accept a metrics connection");
                    tokio::time::sleep(PAUSE).await;
                }
            },
            Some(_) = connections.join_next(), if !connections.is_empty() => {}
        }
    }
}

async fn connection(stream: TcpStream, scraper: Arc<Scraper>) {
    let answer = service_fn(move |request| {
        let scraper = Arc::clone(&scraper);
        async move { Ok::<_, Infallible>(scraper.answer(&request).await) }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD);
    let serving = http.serve_connection(TokioIo::new(stream), answer);
    // Disconnects and invalid requests are ignored.
    let _ = tokio::time::timeout(LIFE, serving).await;
}

struct Scraper {
    node: Weak<Node>,
    one: Mutex<()>,
}

impl Scraper {
    async fn answer(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        if request.uri().path() != PATH {
            return plain(StatusCode::NOT_FOUND, "metrics are at /metrics\n");
        }
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            return plain(StatusCode::METHOD_NOT_ALLOWED, "GET only\n");
        }
        let Some(node) = self.node.upgrade() else {
            return plain(StatusCode::SERVICE_UNAVAILABLE, "the daemon is stopping\n");
        };
        let _one = self.one.lock().await;
        match metrics::text(collect(&node).await) {
            Ok(text) => {
                let mut response = Response::new(Full::from(text));
                let content = header::HeaderValue::from_static(CONTENT);
                response.headers_mut().insert(header::CONTENT_TYPE, content);
                response
            }
            Err(error) => plain(StatusCode::INTERNAL_SERVER_ERROR, &format!("{error}\n")),
        }
    }
}

fn plain(status: StatusCode, text: &str) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(text.to_owned()));
    *response.status_mut() = status;
    response
}

/// Collects all metrics: of the program, the worker and, on a manager, the cluster.
async fn collect(node: &Node) -> Vec<Family> {
    let mut all = vec![build()];
    let reading = metrics::read(node.worker(), &node.settings().run_dir).await;
    all.extend(metrics::families(&reading));
    all.extend(cluster::membership(node));
    if let Some(manager) = node.manager() {
        all.extend(cluster::families(&manager));
    }
    all
}

fn build() -> Family {
    let labels = vec![
        ("version", env!("CARGO_PKG_VERSION").to_owned()),
        ("os", std::env::consts::OS.to_owned()),
        ("arch", std::env::consts::ARCH.to_owned()),
    ];
    Family {
        name: "build",
        help: "Version and platform of the daemon",
        unit: None,
        series: Series::Info(labels),
    }
}
