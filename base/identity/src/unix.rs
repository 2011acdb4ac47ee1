//! Unix sockets, without TLS: the kernel identifies the caller.

use std::convert::Infallible;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::Stream;
use hyper_util::rt::TokioIo;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;
use tracing::debug;

use super::authority::AuthorityFilter;
use super::backoff::AcceptBackoff;
use super::connect::with_windows;
/// Connections that followers of logs and events may not take.
pub const SPARE_CONNECTIONS: usize = 64;

/// Maximum concurrent connections to one socket; more wait in the kernel's queue.
pub const MAX_UNIX_CONNECTIONS: usize = 256 + SPARE_CONNECTIONS;
/// Bytes in flight on a stream of [`inner_channel`].
const INNER_WINDOW: u32 = 128 << 10;
/// Number of connections that may wait for the server.
const READY_CONNECTIONS: usize = 16;
/// Owner and group may connect; membership in the group decides who administrates the node.
pub const SOCKET_MODE: u32 = 0o660;

/// Caller over a unix socket, as seen by the kernel when the connection was opened (`SO_PEERCRED`,
/// unix(7)).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnixConnected {
    /// Effective user ID.
    pub uid: u32,
    /// Effective group ID.
    pub gid: u32,
    /// Process ID; `None` if the process is outside of our PID namespace.
    pub pid: Option<i32>,
}

#[derive(Debug, Error)]
pub enum BindError {
    /// A running process serves this socket.
    #[error("{} is in use by another process", path.display())]
    InUse { path: PathBuf },
    /// A file operation failed.
    #[error("cannot {action} {}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
}

/// Creates the socket `path`, and replaces one that a dead process has left.
///
/// The mode is set before the socket is renamed to `path`, so that only owner and group can ever
/// open it.
pub fn bind_unix(path: &Path) -> Result<UnixListener, BindError> {
    let failed = |action| move |source| BindError::Io { action, path: path.to_owned(), source };
    if std::os::unix::net::UnixStream::connect(path).is_ok() {
        return Err(BindError::InUse { path: path.to_owned() });
    }
    let mut next = path.as_os_str().to_owned();
    next.push(".next");
    let next = PathBuf::from(next);
    super::store::remove(&next).map_err(failed("remove the temporary file of"))?;
    let listener = UnixListener::bind(&next).map_err(failed("bind"))?;
    fs::set_permissions(&next, fs::Permissions::from_mode(SOCKET_MODE))
        .and_then(|()| fs::rename(&next, path))
        .map_err(failed("rename the new socket to"))?;
    Ok(listener)
}

/// A connection over a unix socket, as served by tonic.
#[derive(Debug)]
pub struct UnixConnection {
    io: UnixStream,
    authority: AuthorityFilter,
    caller: UnixConnected,
    _permit: OwnedSemaphorePermit,
}

/// Stream of accepted connections. Dropping it closes the listener.
#[derive(Debug)]
pub struct UnixIncoming {
    ready: mpsc::Receiver<UnixConnection>,
    room: Arc<Semaphore>,
    _loop: JoinSet<()>,
}

impl UnixIncoming {
    /// Returns the semaphore that has a permit for each further connection.
    pub fn room(&self) -> Arc<Semaphore> {
        Arc::clone(&self.room)
    }
}

/// Accepts connections on `listener`. Must be called within a tokio runtime.
pub fn unix_incoming(listener: UnixListener) -> UnixIncoming {
    let (sender, ready) = mpsc::channel(READY_CONNECTIONS);
    let mut accepting = JoinSet::new();
    let room = Arc::new(Semaphore::new(MAX_UNIX_CONNECTIONS));
    accepting.spawn(accept_loop(listener, Arc::clone(&room), sender));
    UnixIncoming { ready, room, _loop: accepting }
}

/// Returns a channel to the server on the socket `path`, which connects on first use.
pub fn unix_channel(path: &Path) -> Channel {
    let path = path.to_owned();
    stream_channel(move || UnixStream::connect(path.clone()))
}

/// Like [`unix_channel`], for a client in the daemon's own process. Its streams have a small window,
/// because what they hold for a reader that has stalled is the daemon's memory.
pub fn inner_channel(path: &Path) -> Channel {
    let path = path.to_owned();
    channel_over(INNER_WINDOW, move || UnixStream::connect(path.clone()))
}

/// Returns a channel over the streams of `connect`, which is called on first use.
pub fn stream_channel<F>(connect: impl FnMut() -> F + Send + 'static) -> Channel
where
    F: Future<Output = io::Result<UnixStream>> + Send + 'static,
{
    channel_over(super::serve::STREAM_WINDOW, connect)
}

fn channel_over<F>(window: u32, mut connect: impl FnMut() -> F + Send + 'static) -> Channel
where
    F: Future<Output = io::Result<UnixStream>> + Send + 'static,
{
    // The authority of the URI is not used.
    let endpoint =
        with_windows(Endpoint::from_static("http://localhost")).initial_stream_window_size(window);
    // No keep-alive: the kernel reports when the daemon is gone, and a busy daemon must not count
    // as gone.
    endpoint.connect_with_connector_lazy(service_fn(move |_: Uri| {
        let stream = connect();
        async move { stream.await.map(TokioIo::new) }
    }))
}

async fn accept_loop(
    listener: UnixListener,
    room: Arc<Semaphore>,
    sender: mpsc::Sender<UnixConnection>,
) {
    let mut backoff = AcceptBackoff::default();
    loop {
        let Ok(permit) = room.clone().acquire_owned().await else { return };
        match accept(&listener, permit).await {
            Ok(connection) => {
                backoff.succeeded();
                if sender.send(connection).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                debug!(%error, "failed to accept a connection on the unix socket");
                if let Some(wait) = backoff.failed(&error) {
                    tokio::time::sleep(wait).await;
                }
            }
        }
    }
}

async fn accept(
    listener: &UnixListener,
    permit: OwnedSemaphorePermit,
) -> io::Result<UnixConnection> {
    let (io, _) = listener.accept().await?;
    let caller = io.peer_cred()?;
    let caller = UnixConnected { uid: caller.uid(), gid: caller.gid(), pid: caller.pid() };
    Ok(UnixConnection { io, authority: AuthorityFilter::default(), caller, _permit: permit })
}

impl Stream for UnixIncoming {
    type Item = Result<UnixConnection, Infallible>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.ready.poll_recv(cx).map(|connection| connection.map(Ok))
    }
}

impl Connected for UnixConnection {
    type ConnectInfo = UnixConnected;

    fn connect_info(&self) -> UnixConnected {
        self.caller
    }
}

impl AsyncRead for UnixConnection {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let connection = self.get_mut();
        let before = buffer.filled().len();
        let result = Pin::new(&mut connection.io).poll_read(cx, buffer);
        connection.authority.pass(&mut buffer.filled_mut()[before..]);
        result
    }
}

impl AsyncWrite for UnixConnection {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_shutdown(cx)
    }
}
