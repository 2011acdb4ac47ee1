//! The connections to one task.

use std::{
    error::Error,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use http::{Request, Response, Version};
use hyper::{
    body::{Body as _, Incoming},
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use tokio::{net::TcpStream, time::timeout};

use crate::{
    BoxError, headers::MAX_HEAD, refusal::Refusal, task_stream::TaskStream, threads, upload::Upload,
};

/// A request fails if it crosses the task's closing of an idle connection. So this is shorter than
/// the timeouts of common servers: Gunicorn has 2 seconds, Node.js and Apache have 5.
pub const KEEP_IDLE: Duration = Duration::from_secs(1);
/// Allows for one lost SYN.
pub const CONNECT_WITHIN: Duration = Duration::from_millis(2500);
const AVOID_FOR: Duration = Duration::from_secs(2);
/// Calls on one connection of HTTP/2. RFC 9113 recommends that servers allow at least this many.
const STREAMS: usize = 100;
const STREAM_WINDOW: u32 = 256 << 10;

pub struct Task {
    pub address: SocketAddr,
    pool: Mutex<Pool>,
}

#[derive(Default)]
struct Pool {
    /// By thread, with the time of their last use; the newest is last.
    idle: [Vec<(http1::SendRequest<Upload>, Instant)>; threads::MAX],
    /// Each call holds a reference.
    multiplexed: Vec<(Arc<http2::SendRequest<Upload>>, Instant)>,
    failed: Option<Instant>,
    draining: bool,
}

enum Connection {
    /// With the thread that reads and writes it.
    Http1(http1::SendRequest<Upload>, usize),
    Http2(Arc<http2::SendRequest<Upload>>),
}

/// Returns a connection to the pool when the response has ended.
pub struct Lease(Option<(Arc<Task>, Connection)>);

pub enum Failure {
    /// The task has seen nothing of the request, so another one may get it.
    Unsent(Box<Request<Upload>>),
    Sent(Refusal),
}

impl Task {
    pub fn new(address: SocketAddr) -> Arc<Self> {
        Arc::new(Self { address, pool: Mutex::default() })
    }

    pub fn is_avoided(&self) -> bool {
        self.pool.lock().failed.is_some_and(|failed| failed.elapsed() < AVOID_FOR)
    }

    /// Keeps no idle connection from now on, because the task is stopped when it has none.
    pub fn drain(&self) {
        *self.pool.lock() = Pool { draining: true, ..Pool::default() };
    }

    pub fn close_idle(&self) {
        let mut pool = self.pool.lock();
        for idle in &mut pool.idle {
            idle.retain(|(_, used)| used.elapsed() < KEEP_IDLE);
        }
        pool.multiplexed
            .retain(|(it, used)| Arc::strong_count(it) > 1 || used.elapsed() < KEEP_IDLE);
    }

    pub async fn send(
        self: Arc<Self>,
        mut request: Request<Upload>,
    ) -> Result<(Response<Incoming>, Lease), Failure> {
        let version = request.version();
        let mut pooled = self.take(version);
        loop {
            let is_new = pooled.is_none();
            if is_new {
                pooled = Box::pin(self.open(version)).await;
            }
            let Some(mut connection) = pooled.take() else { break };
            // A task may close an idle connection while the request is on its way.
            let spare = if is_new { None } else { repetition(&request) };
            let result = match &mut connection {
                Connection::Http1(sender, _) => sender.try_send_request(request).await,
                Connection::Http2(sender) => (**sender).clone().try_send_request(request).await,
            };
            request = match result {
                Ok(response) => return Ok((response, Lease(Some((self, connection))))),
                Err(mut error) => error
                    .take_message()
                    .or(spare.filter(|_| !error.error().is_parse()))
                    .ok_or_else(|| {
                        let of_upload =
                            error.error().source().and_then(|it| it.downcast_ref().copied());
                        Failure::Sent(of_upload.unwrap_or(Refusal::BadResponse))
                    })?,
            };
            if is_new {
                break;
            }
        }
        Err(Failure::Unsent(Box::new(request)))
    }

    fn take(&self, version: Version) -> Option<Connection> {
        let mut pool = self.pool.lock();
        if version != Version::HTTP_2 {
            // A server may take one connection at a time, so that of another thread comes before a new one.
            let is_fresh = |(_, used): &mut (_, Instant)| used.elapsed() < KEEP_IDLE;
            let mut order = [threads::index()].into_iter().chain(0..threads::MAX);
            return order.find_map(|home| {
                Some(Connection::Http1(pool.idle[home].pop_if(is_fresh)?.0, home))
            });
        }
        let mut all = pool.multiplexed.iter_mut();
        let (sender, used) =
            all.find(|(it, _)| !it.is_closed() && Arc::strong_count(it) <= STREAMS)?;
        *used = Instant::now();
        Some(Connection::Http2(Arc::clone(sender)))
    }

    async fn open(&self, version: Version) -> Option<Connection> {
        let connection = connect(self.address, version).await.ok();
        let mut pool = self.pool.lock();
        pool.failed = connection.is_none().then(Instant::now);
        let connection = connection.filter(|_| !pool.draining)?;
        if let Connection::Http2(sender) = &connection {
            pool.multiplexed.push((Arc::clone(sender), Instant::now()));
        }
        Some(connection)
    }

    fn put(&self, sender: http1::SendRequest<Upload>, home: usize) {
        let mut pool = self.pool.lock();
        if !pool.draining {
            pool.idle[home].push((sender, Instant::now()));
        }
    }
}

/// Returns a copy of a request that does no harm if it arrives twice.
fn repetition(request: &Request<Upload>) -> Option<Request<Upload>> {
    (request.method().is_safe() && request.body().is_end_stream()).then(|| {
        let mut copy = Request::new(Upload::default());
        (*copy.method_mut(), *copy.uri_mut()) = (request.method().clone(), request.uri().clone());
        (*copy.version_mut(), *copy.headers_mut()) = (request.version(), request.headers().clone());
        copy
    })
}

async fn connect(address: SocketAddr, version: Version) -> Result<Connection, BoxError> {
    let stream = timeout(CONNECT_WITHIN, TcpStream::connect(address)).await??;
    stream.set_nodelay(true)?;
    // Responses have no time limit, so these end the requests to a node that has died.
    let (socket, interval) = (SockRef::from(&stream), Duration::from_secs(10));
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(interval).with_interval(interval))?;
    socket.set_tcp_user_timeout(Some(Duration::from_secs(60)))?;
    let stream = TokioIo::new(TaskStream(stream));
    if version == Version::HTTP_2 {
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .max_header_list_size(MAX_HEAD as u32)
            .max_send_buf_size(64 << 10)
            // Clients that do not read must not use up the window of the others.
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(STREAM_WINDOW * STREAMS as u32)
            .handshake(stream)
            .await?;
        tokio::spawn(connection);
        return Ok(Connection::Http2(Arc::new(sender)));
    }
    let mut http = http1::Builder::new();
    // RFC 9112 has a proxy repair these.
    http.allow_spaces_after_header_name_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true);
    let (sender, connection) =
        http.max_buf_size(MAX_HEAD).title_case_headers(true).handshake(stream).await?;
    tokio::spawn(connection.with_upgrades());
    Ok(Connection::Http1(sender, threads::index()))
}

impl Drop for Lease {
    fn drop(&mut self) {
        let Some((task, Connection::Http1(mut sender, home))) = self.0.take() else { return };
        if sender.is_ready() {
            task.put(sender, home);
        } else if !sender.is_closed() {
            tokio::spawn(async move { sender.ready().await.map(|()| task.put(sender, home)) });
        }
    }
}
