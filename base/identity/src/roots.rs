//! Root certificates, identified by their keys: which one signed a certificate, and which ones are
//! no longer valid.
//!
//! The ID is that of the key, because a root may have two certificates: its own, and the one by
//! which its predecessor certified it.

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerified;
use sha2::{Digest as _, Sha256};

use super::pem;
use super::{
    peer::{Peer, PeerError},
    trust::{IssuedError, Trust},
};

/// Root that signed the certificate of a connection's peer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Signer {
    /// ID of the root; empty if the peer has no certificate.
    pub root: String,
    /// Whether that root had been replaced when the connection was opened.
    pub former: bool,
}

/// Returns the SHA-256 of the public key of the first certificate in a PEM text, in hexadecimal.
pub fn root_id(root_pem: &str) -> Result<String, IssuedError> {
    let roots = pem::certificates(root_pem).map_err(|_| IssuedError::Roots)?;
    id_of(roots.first().ok_or(IssuedError::Roots)?).map_err(IssuedError::Subject)
}

pub(super) fn id_of(root: &CertificateDer<'_>) -> Result<String, PeerError> {
    let (_, parsed) = x509_parser::parse_x509_certificate(root).map_err(|_| PeerError::Syntax)?;
    let digest = Sha256::digest(parsed.public_key().raw);
    Ok(digest.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Returns the ID of the root in `roots` that signed the certificate itself; empty if none did.
pub(super) fn signer_among(leaf: &CertificateDer<'_>, roots: &[CertificateDer<'_>]) -> String {
    let signed = roots.iter().find(|root| {
        let root = std::slice::from_ref(*root);
        Trust::new(root).is_ok_and(|trust| has_signed(&trust, leaf))
    });
    signed.and_then(|root| id_of(root).ok()).unwrap_or_default()
}

/// Returns whether one of the roots signed the certificate directly, at any time.
pub(super) fn has_signed(trust: &Trust, leaf: &CertificateDer<'_>) -> bool {
    let valid = Peer::from_der(leaf).map(|peer| peer.not_before);
    valid.is_ok_and(|at| trust.check_own(std::slice::from_ref(leaf), at).is_ok())
}

/// Replaced roots, whose certificates are no longer valid. Their holders may complete the
/// handshake, so that they can be told.
#[derive(Clone, Default)]
pub(super) struct FormerRoots(Vec<(String, Trust)>);

impl FormerRoots {
    pub(super) fn new(roots_pem: &[String]) -> Result<Self, IssuedError> {
        let read = |text: &String| {
            let certificates = pem::certificates(text).map_err(|_| IssuedError::Roots)?;
            Ok((root_id(text)?, Trust::new(&certificates)?))
        };
        roots_pem.iter().map(read).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn has(&self, root: &str) -> bool {
        self.0.iter().any(|(id, _)| id == root)
    }

    /// Returns the ID of the root that signed the certificate.
    pub(super) fn signer(&self, leaf: &CertificateDer<'_>) -> Option<&str> {
        let found = self.0.iter().find(|(_, trust)| has_signed(trust, leaf));
        found.map(|(id, _)| id.as_str())
    }

    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        now: UnixTime,
    ) -> Option<ClientCertVerified> {
        self.0.iter().find_map(|(_, trust)| trust.clients.verify_client_cert(leaf, &[], now).ok())
    }
}
