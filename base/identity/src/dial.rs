//! One attempt to connect to a manager: name resolution, TCP and the TLS handshake.

mod proxy;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{CertificateError, OtherError};
use thiserror::Error;
use time::OffsetDateTime;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tracing::debug;

pub use self::proxy::Proxy;
use super::peer::Role;
use super::{
    address::HostPort,
    race::{HEAD_START, race},
    trust::Refused,
};

/// Timeout of a connection attempt, including name resolution, TCP and TLS.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ADDRESSES: usize = 4;
/// Largest TCP segment of a control connection. It fits a path of 1280 bytes over IPv6.
#[cfg(target_os = "linux")]
const MAX_SEGMENT: u32 = 1200;
/// Maximum number of unsent bytes in the kernel. Keep-alive pings wait behind them, and would time
/// out while a large log fills a slow line.
#[cfg(target_os = "linux")]
const MAX_UNSENT: u32 = 32 << 10;

#[derive(Debug, Error)]
pub enum ConnectError {
    /// Nothing listens there, the name is unknown, or the network is down.
    #[error("cannot connect to {address}")]
    Tcp { address: HostPort, source: io::Error },
    /// The server is not a manager that this node trusts.
    #[error("connected to {address}, but it is not a manager of this cluster")]
    Tls { address: HostPort, source: io::Error },
    /// The server's certificate has expired or is not valid yet, usually because a clock is wrong.
    #[error(
        "connected to {address}, but its certificate is not valid at this host's time ({now}): compare the clocks of both hosts"
    )]
    Clock {
        address: HostPort,
        /// Time of this host.
        now: String,
    },
    /// The attempt took too long.
    #[error("no connection to {address} within {CONNECT_TIMEOUT:?}")]
    Timeout { address: HostPort },
}

/// Returns the failed connection attempt that has caused an error, if one has.
pub fn connect_error<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a ConnectError> {
    std::iter::successors(Some(error), |&error| error.source())
        .find_map(|cause| cause.downcast_ref())
}

/// Returns whether a wrong clock has caused an error.
pub fn is_clock_error(error: &(dyn std::error::Error + 'static)) -> bool {
    matches!(connect_error(error), Some(ConnectError::Clock { .. }))
}

/// Returns whether the server lacks the root certificate that the join token names.
pub fn is_other_root(error: &(dyn std::error::Error + 'static)) -> bool {
    let Some(ConnectError::Tls { source, .. }) = connect_error(error) else { return false };
    source.get_ref().and_then(|inner| inner.downcast_ref()) == Some(&Refused::OtherRoot)
}

pub(super) async fn dial(
    connector: &TlsConnector,
    address: &HostPort,
) -> Result<TlsStream<TcpStream>, ConnectError> {
    let attempt = async {
        let tcp = |source| ConnectError::Tcp { address: address.clone(), source };
        let direct =
            async { handshake(connector, address, connect_any(address).await.map_err(tcp)?).await };
        let Some(proxy) = Proxy::current() else { return direct.await };
        let proxied = async {
            tokio::time::sleep(HEAD_START).await;
            handshake(connector, address, proxy.connect(address).await.map_err(tcp)?).await
        };
        Box::pin(race(proxied, vec![(Duration::ZERO, async { direct.await.ok() })])).await
    };
    let timed_out = |_| Err(ConnectError::Timeout { address: address.clone() });
    tokio::time::timeout(CONNECT_TIMEOUT, attempt).await.unwrap_or_else(timed_out)
}

/// Starts TLS on a stream that leads to `address`.
pub(super) async fn handshake<Io: AsyncRead + AsyncWrite + Unpin>(
    connector: &TlsConnector,
    address: &HostPort,
    stream: Io,
) -> Result<TlsStream<Io>, ConnectError> {
    // Managers are identified by their role, not by their address: addresses change, and are not in
    // certificates.
    let name = ServerName::try_from(Role::Manager.name()).expect("the role is a valid DNS name");
    connector.connect(name, stream).await.map_err(|error| handshake_failed(address.clone(), error))
}

/// Tries every address of a name in turn, each with its share of the time, so that one that drops
/// packets (often an IPv6 address without a route) leaves time for the next.
async fn connect_any(address: &HostPort) -> io::Result<TcpStream> {
    let found = tokio::net::lookup_host((address.host(), address.port())).await?;
    let found: Vec<_> = found.take(MAX_ADDRESSES).collect();
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    // One share is left for TLS. At most MAX_ADDRESSES are tried, so the count fits.
    let part = CONNECT_TIMEOUT / (found.len() as u32 + 1);
    for socket in &found {
        match tokio::time::timeout(part, connect_tcp(*socket)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => last = error,
            Err(_) => last = io::ErrorKind::TimedOut.into(),
        }
        debug!(%address, %socket, error = %last, "failed to connect to an address");
    }
    Err(last)
}

/// Opens a TCP connection for the cluster's protocols.
pub async fn connect_tcp(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    limit_segments(&socket)?;
    // Small requests must not wait for the delayed acknowledgement of the other side.
    socket.set_nodelay(true)?;
    socket.connect(address).await
}

/// Limits the segments in both directions, so that connections also work on a narrow path that
/// sends no ICMP. Also limits the unsent bytes. Must be called before the socket connects or
/// listens.
#[cfg(target_os = "linux")]
pub fn limit_segments(socket: &TcpSocket) -> io::Result<()> {
    let socket = socket2::SockRef::from(socket);
    socket.set_tcp_notsent_lowat(MAX_UNSENT)?;
    socket.set_tcp_mss(MAX_SEGMENT)
}

/// Before a connection, macOS refuses a segment size above its default of 512 bytes.
#[cfg(not(target_os = "linux"))]
pub fn limit_segments(_: &TcpSocket) -> io::Result<()> {
    Ok(())
}

/// Returns readable messages for Weft's own reasons to reject a certificate, which rustls would
/// print in debug format.
fn handshake_failed(address: HostPort, error: io::Error) -> ConnectError {
    let reason = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match reason {
        Some(rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(refused)))) => {
            let source = match refused.downcast_ref::<Refused>() {
                Some(refused) => io::Error::new(error.kind(), refused.clone()),
                None => io::Error::new(error.kind(), refused.to_string()),
            };
            ConnectError::Tls { address, source }
        }
        Some(rustls::Error::InvalidCertificate(
            CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. }
            | CertificateError::Expired
            | CertificateError::ExpiredContext { .. },
        )) => {
            let now = OffsetDateTime::now_utc();
            let (date, hour, minute) = (now.date(), now.hour(), now.minute());
            ConnectError::Clock { address, now: format!("{date} {hour:02}:{minute:02} UTC") }
        }
        // rustls has readable messages for the other reasons.
        Some(_) => ConnectError::Tls { address, source: error },
        // A broken connection says nothing about the server.
        None => ConnectError::Tcp { address, source: error },
    }
}
