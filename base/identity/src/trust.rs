//! Checks a certificate against trusted roots: its signature, validity and role.

use std::{
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use rustls::{
    CertificateError, Error, OtherError, RootCertStore,
    client::{WebPkiServerVerifier, danger::ServerCertVerifier as _},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
};
use thiserror::Error;

use super::{
    peer::{Peer, PeerError, Role},
    pem, provider,
};

/// A set of roots to verify chains with. Cheap to clone.
#[derive(Clone)]
pub(super) struct Trust {
    pub(super) clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<WebPkiServerVerifier>,
}

/// Error for roots that are invalid, or did not sign the own certificate.
#[derive(Debug, Error)]
pub enum TrustError {
    #[error("a root certificate cannot be used")]
    Root(#[source] Error),
    /// There is no root, so that no certificate could be trusted.
    #[error("the set of trusted roots is empty")]
    Empty,
    #[error("no trusted root signed the certificate")]
    Unsigned(#[source] Error),
}

impl Trust {
    pub(super) fn new(roots: &[CertificateDer<'_>]) -> Result<Self, TrustError> {
        let mut store = RootCertStore::empty();
        for root in roots {
            store.add(root.clone().into_owned()).map_err(TrustError::Root)?;
        }
        let store = Arc::new(store);
        // The builders only fail for an empty store, because there are no revocation lists.
        let clients = WebPkiClientVerifier::builder_with_provider(store.clone(), provider())
            .build()
            .map_err(|_| TrustError::Empty)?;
        let servers = WebPkiServerVerifier::builder_with_provider(store, provider())
            .build()
            .map_err(|_| TrustError::Empty)?;
        Ok(Self { clients, servers })
    }

    /// Checks that the own chain leads to one of the roots, at a time when the certificate is
    /// valid.
    pub(super) fn check_own(
        &self,
        chain: &[CertificateDer<'_>],
        valid_at: SystemTime,
    ) -> Result<(), TrustError> {
        let (leaf, rest) = chain.split_first().ok_or(TrustError::Empty)?;
        let at =
            UnixTime::since_unix_epoch(valid_at.duration_since(UNIX_EPOCH).unwrap_or_default());
        self.clients.verify_client_cert(leaf, rest, at).map(drop).map_err(TrustError::Unsigned)
    }

    /// Verifies the chain of a manager that this node connects to.
    pub(super) fn check_manager(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<Peer, Error> {
        self.servers.verify_server_cert(leaf, rest, name, &[], now)?;
        let peer = subject(leaf)?;
        if peer.role != Role::Manager {
            return Err(refuse(Refused::NotManager { role: peer.role }));
        }
        Ok(peer)
    }
}

/// Returns the subject of a certificate that one of the roots issued at any time. It may have
/// expired since.
///
/// For a node that returns after its certificate has expired. The caller decides what it may do,
/// and must verify that it has the private key.
pub fn issued_by(roots_pem: &str, certificate_der: &[u8]) -> Result<Peer, IssuedError> {
    let roots = pem::certificates(roots_pem).map_err(|_| IssuedError::Roots)?;
    let peer = Peer::from_der(certificate_der)?;
    let leaf = CertificateDer::from(certificate_der);
    Trust::new(&roots)?.check_own(std::slice::from_ref(&leaf), peer.not_before)?;
    Ok(peer)
}

/// Error for a certificate that was not issued by the roots.
#[derive(Debug, Error)]
pub enum IssuedError {
    #[error("the roots are not PEM")]
    Roots,
    #[error("the certificate does not belong to a cluster")]
    Subject(#[from] PeerError),
    #[error("the certificate is not signed by a trusted root")]
    Trust(#[from] TrustError),
}

/// Error for a chain that is signed correctly, but rejected for another reason.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(super) enum Refused {
    #[error("certificate belongs to cluster {found}, not to {ours}")]
    OtherCluster { ours: String, found: String },
    #[error("the server is a {role}, not a manager")]
    NotManager { role: Role },
    #[error("the server did not present the root certificate that the join token names")]
    OtherRoot,
}

pub(super) fn refuse(why: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(why))))
}

pub(super) fn subject(leaf: &CertificateDer<'_>) -> Result<Peer, Error> {
    Peer::from_der(leaf).map_err(refuse)
}
