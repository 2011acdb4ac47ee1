//! The managers' part of HTTPS for routes: [`pem`] reads certificates, [`authority`] connects to
//! the ACME server, and [`visit`] requests a route as a client would.

pub(crate) mod authority;
pub(crate) mod pem;
pub(crate) mod visit;
pub(crate) mod webhook;

use rustls::{ClientConfig, ConfigBuilder, WantsVerifier};

fn tls_client() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(weft_identity::provider())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
}
