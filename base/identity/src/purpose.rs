//! The protocols of the cluster port. A client names one by ALPN (RFC 7301) in its TLS handshake.

use std::sync::Arc;

use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::ALPN_H2;
use super::address::HostPort;
use super::dial::ConnectError;
use super::live::LiveIdentity;
use super::private::dial_manager;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// gRPC.
    Api,
    /// A connection to a node by way of a manager; see [`super::detour`].
    Callback,
    /// Packets for a relay. Both ends take the keys out of the connection after the handshake.
    Relay,
}

impl Purpose {
    pub(super) const ALL: &[Self] = &[Self::Api, Self::Callback, Self::Relay];

    pub(super) fn alpn(self) -> &'static [u8] {
        match self {
            Self::Api => ALPN_H2,
            Self::Callback => b"weft-callback",
            Self::Relay => b"weft-relay",
        }
    }

    pub(super) fn of(alpn: &[u8]) -> Option<Self> {
        Self::ALL.iter().copied().find(|purpose| purpose.alpn() == alpn)
    }
}

/// Connects to a server that `config` accepts. The handshake fails if the server's release does not
/// know the purpose.
pub async fn connect_for(
    config: Arc<ClientConfig>,
    live: &LiveIdentity,
    address: &HostPort,
    purpose: Purpose,
) -> Result<TlsStream<TcpStream>, ConnectError> {
    let mut config = Arc::unwrap_or_clone(config);
    config.alpn_protocols = vec![purpose.alpn().to_vec()];
    config.enable_secret_extraction = purpose == Purpose::Relay;
    dial_manager(&TlsConnector::from(Arc::new(config)), address, Some(live)).await
}
