//! Certificates for [`crate::Rules::tls`].

use std::sync::Arc;

/// Returns a certificate for a name or an address in PEM, and the settings of a server that has it.
pub fn certificate_for(host: &str) -> (String, Arc<rustls::ServerConfig>) {
    self_signed(&rcgen::CertificateParams::new([host.to_owned()]).unwrap())
}

/// Like [`certificate_for`], with any parameters.
pub fn self_signed(params: &rcgen::CertificateParams) -> (String, Arc<rustls::ServerConfig>) {
    let key = rcgen::KeyPair::generate().unwrap();
    let made = params.self_signed(&key).unwrap();
    let key = key.serialize_der().try_into().unwrap();
    #[expect(deprecated, reason = "the other provider, aws-lc-rs, is banned: see deny.toml")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.der().clone()], key)
        .unwrap();
    (made.pem(), Arc::new(config))
}
