//! Accept loop: turns TCP connections into a stream of established TLS connections for tonic's
//! `serve_with_incoming_shutdown`.
//!
//! Each handshake runs in its own task with a deadline, so that a peer that stalls or speaks
//! another protocol does not delay others. Each source has its own budget, so that it cannot use up
//! the connections of others.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, UNIX_EPOCH};

use futures::{Stream, StreamExt as _, stream::BoxStream};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::{debug, warn};

use super::backoff::AcceptBackoff;
use super::budget::{AuthLevel, Budget, Permit, Shares};
use super::config::server_config;
use super::connection::Connection;
use super::detour::Pipe;
use super::live::LiveIdentity;
use super::peer::{Peer, PeerError};
use super::registry::Registry;
use super::roots::Signer;
use super::{purpose::Purpose, registry::ConnectionInfo};

/// Number of established connections that may wait for the server.
const READY_CONNECTIONS: usize = 64;

#[derive(Debug, Clone, Copy)]
pub struct AcceptLimits {
    /// Maximum concurrent handshakes; further connections wait in the kernel's queue.
    pub handshakes: usize,
    pub handshake: Duration,
    /// Maximum numbers of connections.
    pub shares: Shares,
    /// Timeout for the first bytes after the handshake.
    pub prologue: Duration,
    /// Maximum lifetime of a connection without a certificate: joining and renewing take one short
    /// call.
    pub anonymous: Duration,
}

impl Default for AcceptLimits {
    fn default() -> Self {
        Self {
            handshakes: 512,
            handshake: Duration::from_secs(5),
            shares: Shares { per_source: 64, anonymous: 256, proven: 32_768 },
            prologue: Duration::from_secs(10),
            anonymous: Duration::from_secs(60),
        }
    }
}

/// Source of connections: TCP, or a simulated network in tests.
pub trait Listener: Send + 'static {
    /// A connection before TLS.
    type Io: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// Waits for the next connection. Dropping the future must not lose a connection.
    fn accept(&mut self) -> impl Future<Output = io::Result<(Self::Io, SocketAddr)>> + Send;
}

impl Listener for TcpListener {
    type Io = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, remote) = TcpListener::accept(self).await?;
        // Small answers must not wait for the delayed acknowledgement of the other side. A
        // connection that fails here is already dead, and its handshake will fail, too.
        if let Err(error) = stream.set_nodelay(true) {
            debug!(%remote, %error, "failed to set TCP_NODELAY");
        }
        Ok((stream, remote))
    }
}

/// Connections from several sources.
impl Listener for BoxStream<'static, io::Result<(Pipe, SocketAddr)>> {
    type Io = Pipe;

    async fn accept(&mut self) -> io::Result<(Pipe, SocketAddr)> {
        self.next().await.unwrap_or_else(|| Err(io::ErrorKind::NotConnected.into()))
    }
}

/// Stream of accepted connections. Dropping it closes the listener and aborts unfinished
/// handshakes.
#[derive(Debug)]
pub struct Incoming<Io> {
    ready: mpsc::Receiver<Connection<Io>>,
    registry: Registry,
    _loop: JoinSet<()>,
}

/// Accepts TLS connections on `listener` with the identity `live`. Must be called within a tokio
/// runtime.
pub fn incoming<L: Listener>(
    listener: L,
    live: &LiveIdentity,
    limits: AcceptLimits,
) -> Incoming<L::Io> {
    let (sender, ready) = mpsc::channel(READY_CONNECTIONS);
    let registry = Registry::default();
    let acceptor = TlsAcceptor::from(server_config(live));
    let context = AcceptorContext {
        acceptor,
        live: live.clone(),
        limits,
        registry: registry.clone(),
        sender,
    };
    let mut accepting = JoinSet::new();
    accepting.spawn(accept_loop(listener, Arc::new(context)));
    Incoming { ready, registry, _loop: accepting }
}

impl<Io> Incoming<Io> {
    /// Returns the registry of open connections. Call it before passing the stream to the server.
    pub fn registry(&self) -> Registry {
        self.registry.clone()
    }
}

impl<Io> Stream for Incoming<Io> {
    type Item = Result<Connection<Io>, Infallible>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.ready.poll_recv(cx).map(|connection| connection.map(Ok))
    }
}

/// State shared by all handshake tasks.
struct AcceptorContext<Io> {
    acceptor: TlsAcceptor,
    live: LiveIdentity,
    limits: AcceptLimits,
    registry: Registry,
    sender: mpsc::Sender<Connection<Io>>,
}

/// Reason for closing a connection before its first request.
#[derive(Debug, Error)]
enum RejectReason {
    #[error("handshake did not finish within {0:?}")]
    Slow(Duration),
    #[error("handshake failed")]
    Handshake(#[from] io::Error),
    #[error("client did not choose a protocol by ALPN")]
    Protocol,
    #[error("certificate has no usable subject")]
    Subject(#[from] PeerError),
    #[error("too many connections with authentication level {0:?}")]
    NoRoom(AuthLevel),
}

async fn accept_loop<L: Listener>(mut listener: L, context: Arc<AcceptorContext<L::Io>>) {
    let budget = Budget::new(context.limits.shares);
    let mut backoff = AcceptBackoff::default();
    let mut handshakes = JoinSet::new();
    loop {
        tokio::select! {
            // Removes finished handshakes, which have already reported their results.
            Some(_) = handshakes.join_next() => {}
            () = context.sender.closed() => return,
            accepted = listener.accept(), if handshakes.len() < context.limits.handshakes => {
                match accepted {
                    Ok((io, remote)) => {
                        backoff.succeeded();
                        match budget.admit(remote.ip()) {
                            Some(permit) => {
                                handshakes.spawn(context.clone().receive(io, remote, permit));
                            }
                            None => debug!(%remote, "too many connections from this source"),
                        }
                    }
                    Err(error) => wait_after(&mut backoff, &error).await,
                }
            }
        }
    }
}

async fn wait_after(backoff: &mut AcceptBackoff, error: &io::Error) {
    if let Some(wait) = backoff.failed(error) {
        warn!(%error, ?wait, "failed to accept a connection");
        tokio::time::sleep(wait).await;
    }
}

impl<Io: AsyncRead + AsyncWrite + Unpin + Send + 'static> AcceptorContext<Io> {
    async fn receive(self: Arc<Self>, io: Io, remote: SocketAddr, permit: Permit) {
        match self.admit(io, remote, permit).await {
            // The receiver is only gone when the whole server is.
            Ok(connection) => drop(self.sender.send(connection).await),
            Err(reason) => {
                debug!(%remote, error = &reason as &dyn std::error::Error, "connection rejected")
            }
        }
    }

    async fn admit(
        &self,
        io: Io,
        remote: SocketAddr,
        permit: Permit,
    ) -> Result<Connection<Io>, RejectReason> {
        let limits = &self.limits;
        let io = tokio::time::timeout(limits.handshake, self.acceptor.accept(io))
            .await
            .map_err(|_| RejectReason::Slow(limits.handshake))??;
        let purpose = io.get_ref().1.alpn_protocol().and_then(Purpose::of);
        let purpose = purpose.ok_or(RejectReason::Protocol)?;
        let (peer, signer) = self.verified_peer(&io)?;
        let level = if peer.is_some() { AuthLevel::Proven } else { AuthLevel::Anonymous };
        let holder = peer.as_ref().map_or("", |peer| &peer.node_id);
        let permit = permit.settle(level, holder).ok_or(RejectReason::NoRoom(level))?;
        let life = peer.as_ref().map_or(limits.anonymous, |peer| self.life_left(peer));
        let info = ConnectionInfo { peer, remote, signer };
        let registration = self.registry.register(info.clone());
        Ok(Connection::new(io, info, purpose, limits.prologue, life, registration, permit))
    }

    /// Returns the subject and the signer of the verified client certificate, if there was one.
    fn verified_peer(&self, io: &TlsStream<Io>) -> Result<(Option<Peer>, Signer), RejectReason> {
        match io.get_ref().1.peer_certificates().and_then(<[_]>::split_first) {
            Some((leaf, rest)) => {
                Ok((Some(Peer::from_der(leaf)?), self.live.signer_of(leaf, rest)))
            }
            None => Ok((None, Signer::default())),
        }
    }

    /// Returns the remaining lifetime of the certificate, by the clock used for the handshake.
    fn life_left(&self, peer: &Peer) -> Duration {
        let now = self.acceptor.config().time_provider.current_time();
        let end = peer.not_after.duration_since(UNIX_EPOCH).unwrap_or_default();
        now.map_or(Duration::ZERO, |now| end.saturating_sub(Duration::from_secs(now.as_secs())))
    }
}
