//! Connections to managers: a tonic channel over TLS that connects on first use, and again after a
//! failure.
//!
//! Each connection attempt uses the identity at that time.

use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use super::bootstrap::bootstrap_client_config;
use super::config::{anonymous_client_config, client_config};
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
    endpoint(&address, keepalive).connect_with_connector_lazy(service_fn(move |_: Uri| {
        let (connector, address, live) = (connector.clone(), address.clone(), live.clone());
        async move { dial_manager(&connector, &address, live.as_ref()).await.map(TokioIo::new) }
    }))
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
