//! An accepted connection after its handshake, as served by tonic, and its data in requests.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;

use super::peer::Peer;
use super::purpose::Purpose;
use super::registry::Registration;
use super::{budget::Permit, registry::ConnectionInfo};

/// Number of bytes that show that a client speaks HTTP/2: the preface and the header of its
/// SETTINGS frame (RFC 9113 sections 3.4 and 4.1). From then on, HTTP/2 keep-alive monitors the
/// connection. The other protocols of the port begin with at least as many.
const PROLOGUE_BYTES: usize = 24 + 9;

/// Returns the verified sender of a request, if it came over TLS with a certificate.
pub fn peer_of<T>(request: &tonic::Request<T>) -> Option<&Peer> {
    request.extensions().get::<ConnectionInfo>()?.peer.as_ref()
}

/// A connection that closes itself when it is cut, when the client does not start to speak HTTP/2,
/// and at the end of its lifetime: that of its certificate, or a short one without a certificate.
#[derive(Debug)]
pub struct Connection<Io> {
    io: TlsStream<Io>,
    info: ConnectionInfo,
    purpose: Purpose,
    registration: Registration,
    prologue: Option<Prologue>,
    end: Pin<Box<Sleep>>,
    _permit: Permit,
}

/// State of waiting for the first bytes of HTTP/2.
#[derive(Debug)]
struct Prologue {
    missing: usize,
    deadline: Pin<Box<Sleep>>,
}

impl<Io> Connection<Io> {
    /// `prologue` is the time until the first bytes of HTTP/2, and `life` the time until the end. A
    /// client with a renewed certificate connects again.
    pub(super) fn new(
        io: TlsStream<Io>,
        info: ConnectionInfo,
        purpose: Purpose,
        prologue: Duration,
        life: Duration,
        registration: Registration,
        permit: Permit,
    ) -> Self {
        let after = |wait| Box::pin(tokio::time::sleep(wait));
        let prologue = Some(Prologue { missing: PROLOGUE_BYTES, deadline: after(prologue) });
        let end = after(life);
        Self { io, info, purpose, registration, prologue, end, _permit: permit }
    }

    pub fn info(&self) -> &ConnectionInfo {
        &self.info
    }

    /// Takes the connection out of the listener's limits and registry.
    pub fn into_tls(self) -> TlsStream<Io> {
        self.io
    }

    pub fn purpose(&self) -> Purpose {
        self.purpose
    }

    /// Completes with the reason when the connection must be closed. Checked on reads, because the
    /// server always reads.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        if self.registration.poll_cut(cx).is_ready() {
            return Poll::Ready(io::ErrorKind::ConnectionAborted.into());
        }
        let late = self.prologue.as_mut().map(|prologue| &mut prologue.deadline);
        for timer in late.into_iter().chain([&mut self.end]) {
            if timer.as_mut().poll(cx).is_ready() {
                return Poll::Ready(io::ErrorKind::TimedOut.into());
            }
        }
        Poll::Pending
    }

    fn count_received(&mut self, bytes: usize) {
        if let Some(prologue) = &mut self.prologue {
            prologue.missing = prologue.missing.saturating_sub(bytes);
            if prologue.missing == 0 {
                self.prologue = None;
            }
        }
    }
}

impl<Io> Connected for Connection<Io> {
    type ConnectInfo = ConnectionInfo;

    fn connect_info(&self) -> ConnectionInfo {
        self.info.clone()
    }
}

impl<Io: AsyncRead + AsyncWrite + Unpin> AsyncRead for Connection<Io> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if let Poll::Ready(error) = this.poll_end(cx) {
            return Poll::Ready(Err(error));
        }
        let before = buffer.filled().len();
        let result = Pin::new(&mut this.io).poll_read(cx, buffer);
        this.count_received(buffer.filled().len() - before);
        result
    }
}

impl<Io: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Connection<Io> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.registration.is_cut() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut this.io).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_shutdown(cx)
    }
}
