//! Connections to managers: a tonic channel over TLS that connects on first use, and again after a
//! failure.
//!
//! Each connection attempt uses the identity at that time.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use super::bootstrap::bootstrap_client_config;
use super::config::{anonymous_client_config, client_config};
use super::dial::CONNECT_TIMEOUT;
use super::live::LiveIdentity;
use super::private::dial_manager;
use super::serve::{CONNECTION_WINDOW, STREAM_WINDOW};
use super::token::JoinToken;
use super::{
    address::HostPort,
    serve::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT},
};

/// Interval and timeout of the keep-alive pings in a node's session.
const SESSION_KEEPALIVE: (Duration, Duration) =
    (Duration::from_secs(1), Duration::from_millis(2500));
/// The same for other channels, whose failure is detected within five seconds.
pub(super) const KEEPALIVE: (Duration, Duration) = (KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT);
/// Time without a poll from which a connection attempt counts as suspended.
pub(super) const SUSPENDED: Duration = Duration::from_millis(500);

/// Returns a channel to the manager at `address`, with the node's own certificate.
pub fn channel(live: &LiveIdentity, address: &HostPort) -> Channel {
    lazy(client_config(live), address, Some(live), KEEPALIVE)
}

/// Like [`channel`], for a node's session: detects a lost manager before the next leader considers
/// the node unreachable.
pub fn session_channel(live: &LiveIdentity, address: &HostPort) -> Channel {
    lazy(client_config(live), address, Some(live), SESSION_KEEPALIVE)
}

/// Returns a channel to the manager at `address` without a client certificate, to renew an expired
/// one.
pub fn anonymous_channel(live: &LiveIdentity, address: &HostPort) -> Channel {
    lazy(anonymous_client_config(live), address, Some(live), KEEPALIVE)
}

/// Returns a channel to the manager at `address` for a node that only has a join token. The token
/// itself is not sent.
pub fn bootstrap_channel(token: &JoinToken, address: &HostPort) -> Channel {
    lazy(bootstrap_client_config(token.ca_digest), address, None, KEEPALIVE)
}

/// With `live`, the channel also tries the private addresses that this member knows.
fn lazy(
    config: Arc<ClientConfig>,
    address: &HostPort,
    live: Option<&LiveIdentity>,
    keepalive: (Duration, Duration),
) -> Channel {
    let (connector, address, live) = (TlsConnector::from(config), address.clone(), live.cloned());
    dialing(&endpoint(&address, keepalive), move || {
        let (connector, address, live) = (connector.clone(), address.clone(), live.clone());
        async move { dial_manager(&connector, &address, live.as_ref()).await }
    })
}

/// Returns a channel that calls `dial` whenever it needs a connection.
pub(super) fn dialing<Io, Error, Attempt>(
    endpoint: &Endpoint,
    dial: impl Fn() -> Attempt + Clone + Send + 'static,
) -> Channel
where
    Io: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    Error: std::error::Error + Send + Sync + 'static,
    Attempt: Future<Output = Result<Io, Error>> + Send + 'static,
{
    let connect = move |_: Uri| fresh(dial.clone()).map_ok(TokioIo::new);
    endpoint.connect_with_connector_lazy(service_fn(connect))
}

/// Dials again if the outcome may be out of date. A channel suspends an attempt whose caller has
/// given up, and would pass its outcome to the next caller, even days later.
async fn fresh<Io, Error, Attempt>(dial: impl Fn() -> Attempt) -> Result<Io, Error>
where
    Attempt: Future<Output = Result<Io, Error>>,
{
    loop {
        let (began, mut was_suspended) = (Instant::now(), false);
        let mut attempt = pin!(dial());
        let outcome = loop {
            let since = Instant::now();
            let polled = timeout(SUSPENDED / 2, &mut attempt).await;
            was_suspended |= since.elapsed() >= SUSPENDED;
            if let Ok(outcome) = polled {
                break outcome;
            }
        };
        // The client's side of a handshake can succeed after the server has given up.
        if !was_suspended || outcome.is_ok() && began.elapsed() < CONNECT_TIMEOUT {
            return outcome;
        }
    }
}

pub(super) fn endpoint(address: &HostPort, (interval, timeout): (Duration, Duration)) -> Endpoint {
    // The scheme is `http`, because tonic would otherwise look for its own TLS configuration.
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .expect("HostPort admits only characters that a URI authority has");
    with_windows(endpoint)
        .http2_keep_alive_interval(interval)
        .keep_alive_timeout(timeout)
        .keep_alive_while_idle(true)
}

/// Applies the settings of every channel.
pub(super) fn with_windows(endpoint: Endpoint) -> Endpoint {
    endpoint
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
}
