//! Connections to managers: a tonic channel over TLS that connects on first use, and again after a
//! failure.
//!
//! Each connection attempt uses the identity at that time.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig, OtherError};
use thiserror::Error;
use time::OffsetDateTime;
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;
use tracing::debug;

use super::bootstrap::bootstrap_client_config;
use super::config::{anonymous_client_config, client_config, client_config_to_node};
use super::live::LiveIdentity;
use super::peer::Role;
use super::private::dial_either;
use super::serve::{CONNECTION_WINDOW, STREAM_WINDOW};
use super::token::JoinToken;
use super::{
    address::HostPort,
    serve::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT},
};

/// Timeout of a connection attempt, including name resolution, TCP and TLS.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of addresses tried for one name.
const MAX_ADDRESSES: usize = 4;
/// Largest TCP segment of a control connection. It fits a path of 1280 bytes over IPv6.
const MAX_SEGMENT: u32 = 1200;

/// Part of an error that is caused by a wrong clock.
pub const CHECK_CLOCKS: &str = "compare the clocks of both hosts";

/// Interval and timeout of the keep-alive pings in a node's session.
const SESSION_INTERVAL: Duration = Duration::from_secs(1);
const SESSION_TIMEOUT: Duration = Duration::from_millis(2500);

/// Error of a connection attempt.
#[derive(Debug, Error)]
pub enum ConnectError {
    /// Nothing listens there, the name is unknown, or the network is down.
    #[error("cannot connect to {address}")]
    Tcp {
        /// Target address.
        address: HostPort,
        source: io::Error,
    },
    /// The server is not a manager that this node trusts.
    #[error("connected to {address}, but it is not a manager of this cluster")]
    Tls {
        /// Target address.
        address: HostPort,
        /// Error of the handshake.
        source: io::Error,
    },
    /// The server's certificate has expired or is not valid yet, usually because a clock is wrong.
    #[error(
        "connected to {address}, but its certificate is not valid at this host's time ({now}): {CHECK_CLOCKS}"
    )]
    Clock {
        /// Target address.
        address: HostPort,
        /// Time of this host.
        now: String,
    },
    /// The attempt took too long.
    #[error("no connection to {address} within {CONNECT_TIMEOUT:?}")]
    Timeout {
        /// Target address.
        address: HostPort,
    },
}

/// Returns the failed connection attempt that has caused an error, if one has.
pub fn connect_error<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a ConnectError> {
    std::iter::successors(Some(error), |&error| error.source())
        .find_map(|cause| cause.downcast_ref())
}

/// Returns a channel to the manager at `address`, with the node's own certificate.
pub fn channel(live: &LiveIdentity, address: &HostPort) -> Channel {
    channel_of(live, client_config(live), address)
}

/// Like [`channel`], for a node's session: detects a lost manager before the next leader considers
/// the node unreachable.
pub fn session_channel(live: &LiveIdentity, address: &HostPort) -> Channel {
    let watchful = |endpoint: Endpoint| {
        endpoint.http2_keep_alive_interval(SESSION_INTERVAL).keep_alive_timeout(SESSION_TIMEOUT)
    };
    lazy(client_config(live), address, Some(live.clone()), |endpoint| {
        watchful(with_keepalive(endpoint))
    })
}

/// Like [`channel`], but only accepts the node `node_id`.
pub fn channel_to_node(live: &LiveIdentity, address: &HostPort, node_id: &str) -> Channel {
    channel_of(live, client_config_to_node(live, node_id), address)
}

/// Returns a channel to the manager at `address` without a client certificate, to renew an expired
/// one.
pub fn anonymous_channel(live: &LiveIdentity, address: &HostPort) -> Channel {
    channel_of(live, anonymous_client_config(live), address)
}

/// Returns a channel to the manager at `address` for a node that only has a join token. The token
/// itself is not sent.
pub fn bootstrap_channel(token: &JoinToken, address: &HostPort) -> Channel {
    channel_with(bootstrap_client_config(token.ca_digest), address)
}

/// Returns a channel to the manager at `address` with any of the configurations of
/// [`super::config`].
pub fn channel_with(config: Arc<ClientConfig>, address: &HostPort) -> Channel {
    lazy(config, address, None, with_keepalive)
}

/// Like [`channel_with`], for a member, which knows the private addresses of the others.
pub(super) fn channel_of(
    live: &LiveIdentity,
    config: Arc<ClientConfig>,
    address: &HostPort,
) -> Channel {
    lazy(config, address, Some(live.clone()), with_keepalive)
}

fn lazy(
    config: Arc<ClientConfig>,
    address: &HostPort,
    live: Option<LiveIdentity>,
    settings: impl FnOnce(Endpoint) -> Endpoint,
) -> Channel {
    let (connector, address) = (TlsConnector::from(config), address.clone());
    // The scheme is `http`, because tonic would otherwise look for its own TLS configuration.
    let uri = format!("http://{address}");
    let endpoint = Endpoint::from_shared(uri)
        .expect("HostPort admits only characters that a URI authority has");
    settings(endpoint).connect_with_connector_lazy(service_fn(move |_: Uri| {
        let (connector, address, live) = (connector.clone(), address.clone(), live.clone());
        async move { dial_either(&connector, &address, live.as_ref()).await.map(TokioIo::new) }
    }))
}

/// Applies the settings for channels to other hosts, whose failure is detected within five seconds.
fn with_keepalive(endpoint: Endpoint) -> Endpoint {
    with_windows(endpoint)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
}

/// Applies the settings of every channel.
pub(super) fn with_windows(endpoint: Endpoint) -> Endpoint {
    endpoint
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
}

pub(super) async fn dial(
    connector: &TlsConnector,
    address: &HostPort,
) -> Result<TlsStream<TcpStream>, ConnectError> {
    tokio::time::timeout(CONNECT_TIMEOUT, dial_without_timeout(connector, address))
        .await
        .unwrap_or_else(|_| Err(ConnectError::Timeout { address: address.clone() }))
}

async fn dial_without_timeout(
    connector: &TlsConnector,
    address: &HostPort,
) -> Result<TlsStream<TcpStream>, ConnectError> {
    let tcp = |source| ConnectError::Tcp { address: address.clone(), source };
    let stream = connect_any(address).await.map_err(tcp)?;
    // Small requests must not wait for the delayed acknowledgement of the other side.
    stream.set_nodelay(true).map_err(tcp)?;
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
        match tokio::time::timeout(part, connect(*socket)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => last = error,
            Err(_) => last = io::ErrorKind::TimedOut.into(),
        }
        debug!(%address, %socket, error = %last, "failed to connect to an address");
    }
    Err(last)
}

async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    limit_segments(&socket)?;
    socket.connect(address).await
}

/// Limits the segments in both directions, so that connections also work on a narrow path that
/// sends no ICMP. Must be called before the socket connects or listens.
///
/// # Errors
/// If the kernel rejects the option.
pub fn limit_segments(socket: &TcpSocket) -> io::Result<()> {
    socket2::SockRef::from(socket).set_tcp_mss(MAX_SEGMENT)
}

/// Returns readable messages for Weft's own reasons to reject a certificate, which rustls would
/// print in debug format.
fn handshake_failed(address: HostPort, error: io::Error) -> ConnectError {
    let reason = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match reason {
        Some(rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(refused)))) => {
            ConnectError::Tls { address, source: io::Error::new(error.kind(), refused.to_string()) }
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
        _ => ConnectError::Tls { address, source: error },
    }
}
