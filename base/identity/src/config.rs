//! TLS configurations of the cluster: only version 1.3, no resumption.
//!
//! Resumption is disabled on both sides because a resumed session keeps the certificate of the
//! first handshake, so that a renewed, demoted or revoked identity would stay in use.

use std::sync::Arc;

use rustls::client::{Resumption, WantsClientCert};
use rustls::server::NoServerSessionStorage;
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, ConfigBuilder, ServerConfig};

use super::checked::{Checked, ServerCheck};
use super::live::LiveIdentity;
use super::purpose::Purpose;
use super::verify::{ClientVerifier, own_managers};
use super::{ALPN_H2, provider};

/// Reason why building a configuration cannot fail: the provider is ring, which implements every
/// TLS 1.3 suite it lists.
const RING_SPEAKS_TLS13: &str = "the ring provider supports TLS 1.3";

/// Returns the server configuration of a node, with its live certificate. A client certificate is
/// optional, but verified if given.
pub fn server_config(live: &LiveIdentity) -> Arc<ServerConfig> {
    let mut config = ServerConfig::builder_with_details(provider(), live.clock())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect(RING_SPEAKS_TLS13)
        .with_client_cert_verifier(Arc::new(ClientVerifier(live.clone())))
        .with_cert_resolver(Arc::new(live.clone()));
    config.alpn_protocols = Purpose::ALL.iter().map(|it| it.alpn().to_vec()).collect();
    config.enable_secret_extraction = true;
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Arc::new(config)
}

/// Returns the client configuration for calls to managers, which presents the live certificate and
/// only accepts a manager of the same cluster.
pub fn client_config(live: &LiveIdentity) -> Arc<ClientConfig> {
    finish(to_managers(live).with_client_cert_resolver(Arc::new(live.clone())))
}

/// Like [`client_config`], but without a client certificate: for a node whose certificate has
/// expired and who requests a new one.
pub fn anonymous_client_config(live: &LiveIdentity) -> Arc<ClientConfig> {
    finish(to_managers(live).with_no_client_auth())
}

fn to_managers(live: &LiveIdentity) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    client(live.clock(), own_managers(live.clone()))
}

/// Begins the configuration of a client that accepts the servers that pass `check`.
pub(super) fn client(
    clock: Arc<dyn TimeProvider>,
    check: Box<ServerCheck>,
) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    let algorithms = provider().signature_verification_algorithms;
    ClientConfig::builder_with_details(provider(), clock)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect(RING_SPEAKS_TLS13)
        // "Dangerous" is what rustls calls any custom verifier.
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Checked { check, algorithms }))
}

pub(super) fn finish(mut config: ClientConfig) -> Arc<ClientConfig> {
    config.alpn_protocols = vec![ALPN_H2.to_vec()];
    config.resumption = Resumption::disabled();
    Arc::new(config)
}
