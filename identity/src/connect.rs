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
use super::private::dial_either;
use super::serve::{CONNECTION_WINDOW, STREAM_WINDOW};
use super::token::JoinToken;
use super::{
    address::HostPort,
    serve::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT},
};

/// Interval and timeout of the keep-alive pings in a node's session.
const SESSION_INTERVAL: Duration = Duration::from_secs(1);
const SESSION_TIMEOUT: Duration = Duration::from_millis(2500);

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

/// Returns a channel to the manager at `address` without a client certificate, to renew an expired
/// one.
pub fn anonymous_channel(live: &LiveIdentity, address: &HostPort) -> Channel {
    channel_of(live, anonymous_client_config(live), address)
}

/// Returns a channel to the manager at `address` for a node that only has a join token. The token
/// itself is not sent.
pub fn bootstrap_channel(token: &JoinToken, address: &HostPort) -> Channel {
    lazy(bootstrap_client_config(token.ca_digest), address, None, with_keepalive)
}

/// Returns a channel of a member, which knows the private addresses of the others.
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
