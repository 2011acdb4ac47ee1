//! Verifiers of a handshake: the certificate must be trusted, of the same cluster, and of the
//! expected role.
//!
//! The verifiers read the live identity at each handshake, so that a changed set of roots needs no
//! new configuration.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::live::LiveIdentity;
use super::peer::Peer;
use super::{
    checked::ServerCheck,
    trust::{Refused, refuse, subject},
};

fn same_cluster(live: &LiveIdentity, peer: &Peer) -> Result<(), Error> {
    let ours = live.subject().cluster_id;
    if peer.cluster_id == ours {
        return Ok(());
    }
    Err(refuse(Refused::OtherCluster { ours, found: peer.cluster_id.clone() }))
}

/// Accepts clients with any certificate of the same cluster, or without one. Certificates of a
/// replaced root are also accepted, but have no permissions: see [`super::roots::Signer`].
#[derive(Debug)]
pub(super) struct ClientVerifier(pub(super) LiveIdentity);

impl ClientCertVerifier for ClientVerifier {
    /// A joining node has no certificate. Each method decides whether it can be called without one.
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// No hints: every node has just one certificate, and hints would reveal the roots to
    /// strangers.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let trusted = self.0.trust().clients.verify_client_cert(leaf, rest, now);
        let verified =
            trusted.or_else(|error| self.0.former_roots().verify(leaf, now).ok_or(error))?;
        same_cluster(&self.0, &subject(leaf)?)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.trust().clients.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.trust().clients.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.trust().clients.supported_verify_schemes()
    }
}

/// Accepts managers of the same cluster.
pub(super) fn own_managers(live: LiveIdentity) -> Box<ServerCheck> {
    Box::new(move |leaf, rest, name, now| {
        same_cluster(&live, &live.trust().check_manager(leaf, rest, name, now)?)
    })
}
