//! Private key of a node, and its certificate signing request. The key is created here and never
//! leaves the node.

use rcgen::{CertificateParams, DistinguishedName, KeyPair, PKCS_ECDSA_P256_SHA256};
use thiserror::Error;

/// A new P-256 key without a certificate.
pub struct NodeKey(KeyPair);

/// Error when the key or the request cannot be created, because the system's random number
/// generator failed.
#[derive(Debug, Error)]
#[error("cannot create a node key")]
pub struct NodeKeyError(#[from] rcgen::Error);

impl NodeKey {
    pub fn generate() -> Result<Self, NodeKeyError> {
        Ok(Self(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?))
    }

    /// Reuses the key of an existing identity, to renew an expired certificate by proving
    /// possession of the key.
    pub fn from_pem(key_pem: &str) -> Result<Self, NodeKeyError> {
        Ok(Self(KeyPair::from_pem(key_pem).map_err(|_| rcgen::Error::CouldNotParseKeyPair)?))
    }

    /// Returns a certificate signing request (PKCS #10) in DER.
    ///
    /// Its subject is empty: the CA decides about role, node and cluster.
    pub fn csr_der(&self) -> Result<Vec<u8>, NodeKeyError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        Ok(params.serialize_request(&self.0)?.der().to_vec())
    }

    /// Returns the key as PKCS #8 PEM, for [`super::Identity::from_pem`].
    pub fn pem(&self) -> String {
        self.0.serialize_pem()
    }
}
