//! Proof of identity for nodes with an expired certificate: possession of its key.
//!
//! The node calls without a client certificate, and sends the expired one along with a signing
//! request made with the same key. The request's signature proves that it has the key, and the
//! root's signature on the certificate tells whose key it is. Replaying the two only yields another
//! certificate for the same key, which is useless without the key, so no challenge is needed.
//!
//! This lets a cluster recover by itself after it was powered off for longer than its certificates
//! are valid.

use rcgen::PublicKeyData as _;
use thiserror::Error;
use weft_identity::{IssuedError, Peer, issued_by};
use weft_model::Cluster;

use super::csr::{self, CsrError};

/// Returns the roots whose certificates are valid, in PEM, including those of rotations in
/// progress.
pub fn valid_roots(cluster: &Cluster) -> String {
    let next = cluster.root_rotation.iter();
    let next = next.flat_map(|next| next.abandoned.iter().chain([&next.certificate]));
    std::iter::once(&cluster.root_certificate).chain(next).map(String::as_str).collect()
}

/// Reasons why the proof of identity failed.
#[derive(Debug, Error)]
pub enum ProofError {
    #[error("the certificate was not issued by this cluster")]
    Certificate(#[from] IssuedError),
    #[error("invalid certificate signing request")]
    Csr(#[from] CsrError),
    #[error("the signing request was not made with the key of the certificate")]
    OtherKey,
}

/// Returns the subject of the expired certificate, after checking that the sender has its key.
///
/// The caller must still check that the node is a member, and use its current role instead of the
/// certificate's.
pub fn prove_member(
    roots_pem: &str,
    certificate_der: &[u8],
    csr_der: &[u8],
) -> Result<Peer, ProofError> {
    let peer = issued_by(roots_pem, certificate_der)?;
    let key = csr::proven_key(csr_der)?;
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate_der)
        .map_err(|_| IssuedError::Subject(weft_identity::PeerError::Syntax))?;
    if *certificate.public_key().subject_public_key.data == *key.der_bytes() {
        Ok(peer)
    } else {
        Err(ProofError::OtherKey)
    }
}
