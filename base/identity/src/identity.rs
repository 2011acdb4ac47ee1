//! Identity of a node: its certificate, private key and trusted roots, validated on creation.

use std::fmt;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use thiserror::Error;

use super::pem;
use super::roots::{id_of, signer_among};
use super::{
    peer::{Peer, PeerError},
    trust::{Trust, TrustError},
};

/// A certificate chain with its private key, and the roots that the node trusts. Cheap to clone.
///
/// The key always matches the certificate, the certificate belongs to a cluster, and one of the
/// roots signed it. Whether it is still valid is checked at each handshake.
#[derive(Clone)]
pub struct Identity(Arc<Parts>);

struct Parts {
    certified: Arc<CertifiedKey>,
    key: PrivateKeyDer<'static>,
    roots: Vec<CertificateDer<'static>>,
    trust: Trust,
    subject: Peer,
    /// IDs of roots, see [`super::roots`].
    certificate_root: String,
    trusted_root: String,
}

/// Error for PEM texts that do not form an identity.
#[derive(Debug, Error)]
pub enum IdentityError {
    /// A section of a text is not PEM.
    #[error("the {what} {reason}")]
    Pem {
        /// Name of the text.
        what: &'static str,
        reason: pem::PemError,
    },
    #[error("the certificate chain is empty")]
    NoCertificate,
    /// The key cannot sign handshakes, or does not match the certificate.
    #[error("the key does not match the certificate")]
    Key(#[source] rustls::Error),
    /// The certificate does not identify a node.
    #[error("the certificate does not belong to a cluster")]
    Subject(#[from] PeerError),
    /// The roots are invalid, or none of them signed the certificate.
    #[error("the certificate is not signed by a trusted root")]
    Trust(#[from] TrustError),
}

impl Identity {
    /// Creates an identity from the chain (own certificate first, then the root that signed it),
    /// the private key (PKCS #8) and the trusted roots, all in PEM.
    pub fn from_pem(
        chain_pem: &str,
        key_pem: &str,
        roots_pem: &str,
    ) -> Result<Self, IdentityError> {
        let not_pem = |what| move |reason| IdentityError::Pem { what, reason };
        let chain = pem::certificates(chain_pem).map_err(not_pem("certificate chain"))?;
        let roots = pem::certificates(roots_pem).map_err(not_pem("list of trusted roots"))?;
        let key = pem::private_key(key_pem).map_err(not_pem("private key"))?;
        let (leaf, rest) = chain.split_first().ok_or(IdentityError::NoCertificate)?;
        let signer =
            rustls::crypto::ring::sign::any_ecdsa_type(&key).map_err(IdentityError::Key)?;
        let certified = CertifiedKey::new(chain.clone(), signer);
        certified.keys_match().map_err(IdentityError::Key)?;
        let subject = Peer::from_der(leaf)?;
        let trust = Trust::new(&roots)?;
        trust.check_own(&certified.cert, subject.not_before)?;
        let certificate_root = signer_among(leaf, &[rest, &roots].concat());
        let trusted_root = roots.first().map(id_of).transpose()?.unwrap_or_default();
        Ok(Self(Arc::new(Parts {
            certified: Arc::new(certified),
            key,
            roots,
            trust,
            subject,
            certificate_root,
            trusted_root,
        })))
    }

    pub fn subject(&self) -> &Peer {
        &self.0.subject
    }

    /// Returns the own certificate, followed by those that the other side needs to reach a root.
    pub fn chain_pem(&self) -> String {
        pem::certificates_pem(&self.0.certified.cert)
    }

    /// Returns the private key as PKCS #8 PEM. This is a secret.
    pub fn key_pem(&self) -> String {
        pem::private_key_pem(self.0.key.secret_der())
    }

    pub fn roots_pem(&self) -> String {
        pem::certificates_pem(&self.0.roots)
    }

    /// Returns the same certificate and key with other trusted roots.
    pub fn trusting(&self, roots_pem: &str) -> Result<Self, IdentityError> {
        Self::from_pem(&self.chain_pem(), &self.key_pem(), roots_pem)
    }

    /// Returns the ID of the root that signed the certificate, see [`super::roots`].
    pub fn certificate_root(&self) -> &str {
        &self.0.certificate_root
    }

    pub fn trusted_root(&self) -> &str {
        &self.0.trusted_root
    }

    /// Returns the own certificate in DER.
    pub fn certificate_der(&self) -> &[u8] {
        // `from_pem` rejects an empty chain, and every parser would reject an empty slice.
        self.0.certified.cert.first().map_or(&[], |leaf| leaf.as_ref())
    }

    pub(super) fn certified(&self) -> Arc<CertifiedKey> {
        self.0.certified.clone()
    }

    pub(super) fn trust(&self) -> &Trust {
        &self.0.trust
    }
}

/// Hides the private key.
impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("subject", &self.0.subject).finish_non_exhaustive()
    }
}
