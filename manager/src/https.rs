//! The managers' part of HTTPS for routes: [`pem`] reads certificates, [`authority`] connects to
//! the ACME server, and [`visit`] requests a route as a client would.

pub(crate) mod authority;
pub(crate) mod pem;
pub(crate) mod visit;
pub(crate) mod webhook;

use std::sync::Arc;

use rustls::{ClientConfig, ConfigBuilder, WantsVerifier, crypto::ring};

fn tls_client() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
}
