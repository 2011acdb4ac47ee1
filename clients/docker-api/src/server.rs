//! The HTTP server on one socket.

use std::{convert::Infallible, path::PathBuf, sync::Arc, time::Duration};

use http::{HeaderValue, Method, Request, StatusCode, header::CONNECTION};
use hyper::{
    body::{Body as _, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use tokio::{
    net::{UnixListener, UnixStream},
    sync::Semaphore,
    task::JoinSet,
};
use weft_client::Client;

use crate::{
    call::{Access, Call, Connection},
    error::Error,
    execs::Execs,
    query::VERSION,
    reply::Response,
    routes,
};

/// Maximum concurrent connections to one socket; more wait in the kernel's queue.
const MAX_CONNECTIONS: usize = 1024;
/// Connections that streams such as followed logs may not take, so that commands still get one.
const SPARE_CONNECTIONS: usize = 64;
/// Maximum bytes of a request's head, and of a response that waits for its client.
const BUFFER: usize = 64 << 10;
/// HTTP connections per gRPC connection. The latter carries a limited number of calls, which
/// followed logs and attached terminals must not use up.
const CONNECTIONS_PER_CLIENT: usize = 32;
/// Pause after a failed `accept`, which would fail again at once without free file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves the Engine API until the future is dropped. `api` is the daemon's gRPC socket.
pub async fn serve(listener: UnixListener, api: PathBuf, access: Access) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let execs = Arc::<Execs>::default();
    let mut clients: Vec<Arc<Client>> = Vec::new();
    let mut connections = JoinSet::new();
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        let socket = match listener.accept().await {
            Ok((socket, _)) => socket,
            Err(error) => {
                tracing::debug!(%error, "failed to accept a connection on the Docker socket");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        while connections.try_join_next().is_some() {}
        let has_room = |client: &&Arc<Client>| Arc::strong_count(client) <= CONNECTIONS_PER_CLIENT;
        let client = clients.iter().find(has_room).cloned().unwrap_or_else(|| {
            let client = Arc::new(Client::local(&api));
            clients.push(Arc::clone(&client));
            client
        });
        let execs = Arc::clone(&execs);
        let connection = Connection {
            client,
            access,
            execs,
            permit,
            deployed: Default::default(),
            listed: Default::default(),
            batch: Default::default(),
        };
        connections.spawn(serve_connection(socket, Arc::new(connection)));
    }
}

async fn serve_connection(socket: UnixStream, connection: Arc<Connection>) {
    let service = service_fn(move |request| respond(Arc::clone(&connection), request));
    let mut builder = http1::Builder::new();
    // Scripts compare header names as Docker writes them.
    builder.title_case_headers(true).max_buf_size(BUFFER);
    let serving = builder.serve_connection(TokioIo::new(socket), service).with_upgrades();
    if let Err(error) = serving.await {
        tracing::debug!(%error, "connection on the Docker socket failed");
    }
}

async fn respond(
    connection: Arc<Connection>,
    request: Request<Incoming>,
) -> Result<Response, Infallible> {
    let call = Call::new(connection, request);
    let mut response = routes::dispatch(&call).await.unwrap_or_else(Error::into_response);
    let is_stream = call.method == Method::GET && response.size_hint().exact().is_none();
    if is_stream && call.connection.permit.semaphore().available_permits() < SPARE_CONNECTIONS {
        let message = "too many clients follow logs, events or statistics on this socket";
        response = Error::new(StatusCode::SERVICE_UNAVAILABLE, message).into_response();
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    call.drain().await;
    let status = response.status().as_u16();
    tracing::debug!(method = %call.method, path = call.path, status, "Engine API request");
    let headers = response.headers_mut();
    headers.extend(
        HeaderValue::try_from(format!("1.{VERSION}"))
            .map(|version| (http::HeaderName::from_static("api-version"), version)),
    );
    headers.insert("ostype", HeaderValue::from_static("linux"));
    headers.insert("server", HeaderValue::from_static(concat!("Weft/", env!("CARGO_PKG_VERSION"))));
    Ok(response)
}
