//! The cluster's root certificate, and the certificates that it signs.

use std::fmt;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData as _, SanType,
    SerialNumber,
};
use thiserror::Error;
use time::OffsetDateTime;
use weft_identity::peer::{PeerError, cluster_of_root, is_id};
use weft_identity::{Identity, IdentityError, NodeKey, Peer, Role, ca_digest, pem};
use weft_model::Cluster;

use super::csr::{self, CsrError};

/// Certificates are backdated by this much, because the nodes' clocks differ.
pub const BACKDATE: Duration = Duration::from_secs(5 * 60);
/// Validity of the root. Rotation replaces it earlier; it must not expire by itself.
const ROOT_VALIDITY: Duration = Duration::from_secs(20 * 365 * 24 * 3600);
/// Minimum validity of a certificate; it must last until its renewal.
pub const MIN_VALIDITY: Duration = Duration::from_secs(60);
pub const MAX_VALIDITY: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// Maximum number of successive roots that may certify each other's keys.
pub(super) const SUCCESSORS: u8 = 8;
const ROOT_NAME: &str = "weft-ca";
/// Random bytes of a serial number, which makes it unique and unpredictable (at most 20, RFC 5280
/// section 4.1.2.2).
const SERIAL_BYTES: usize = 16;
/// URI prefix for the node ID in the subject alternative names; the ID is too long for a DNS name.
const NODE_URI: &str = "urn:weft:node:";

/// A root certificate with its key.
pub struct Authority {
    root_pem: String,
    /// Root that nodes trust: its own, or the one that it is about to replace.
    trusted_pem: String,
    /// Certificates that follow a signed one in its chain: first its own root, by which callers
    /// identify it.
    path_pem: String,
    cluster_id: String,
    root_not_after: SystemTime,
    issuer: Issuer<'static, KeyPair>,
}

/// Subject of a certificate, decided by the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    pub role: Role,
    /// Node ID, or the name of a client.
    pub node_id: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issued {
    /// The certificate, its root, and the cross-certificates from other roots, in PEM: the chain
    /// for [`Identity::from_pem`].
    pub chain_pem: String,
    /// Contents of the certificate, such as serial number and validity.
    pub peer: Peer,
}

/// Reasons why a root certificate and key cannot be used.
#[derive(Debug, Error)]
pub enum AuthorityError {
    #[error("the cluster ID is not valid in a certificate")]
    ClusterId,
    /// No randomness from the system, or damaged PEM.
    #[error("cannot create or parse the root certificate and its key")]
    Crypto(#[from] rcgen::Error),
    #[error("the root certificate does not belong to a cluster")]
    Subject(#[from] PeerError),
    /// Not exactly one certificate, or not in the PEM form whose digest join tokens have.
    #[error("the root certificate must be exactly one certificate in canonical PEM")]
    Form,
    #[error("the key does not belong to the root certificate")]
    OtherKey,
}

/// Reasons why a certificate was not issued.
#[derive(Debug, Error)]
pub enum IssueError {
    #[error("invalid certificate signing request")]
    Csr(#[from] CsrError),
    #[error("the node ID or client name is not valid in a certificate")]
    Id,
    #[error("the validity must be between {MIN_VALIDITY:?} and {MAX_VALIDITY:?}, not {wanted:?}")]
    Validity { wanted: Duration },
    #[error("the root certificate is about to expire and must be rotated first")]
    RootEnds,
    #[error("cannot sign the certificate")]
    Sign(#[source] rcgen::Error),
    #[error("the signed certificate cannot be parsed")]
    Unusable(#[from] PeerError),
}

/// Reasons why a node's own identity could not be issued.
#[derive(Debug, Error)]
pub enum IdentityIssueError {
    #[error("cannot generate a node key")]
    Key(#[from] weft_identity::request::NodeKeyError),
    #[error("cannot issue a certificate for this node")]
    Issue(#[from] IssueError),
    #[error("the issued certificate, key and root do not match")]
    Identity(#[from] IdentityError),
}

impl Authority {
    /// Creates the root of a new cluster, valid for 20 years from `now` (less [`BACKDATE`]).
    pub fn create(cluster_id: &str, now: SystemTime) -> Result<Self, AuthorityError> {
        if !is_id(cluster_id) {
            return Err(AuthorityError::ClusterId);
        }
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, ROOT_NAME);
        params.distinguished_name.push(DnType::OrganizationName, cluster_id);
        // The root signs node certificates and the keys of its successors.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(SUCCESSORS));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.serial_number = Some(new_serial());
        params.not_before = OffsetDateTime::from(now - BACKDATE);
        params.not_after = OffsetDateTime::from(now + ROOT_VALIDITY);
        let root = params.self_signed(&key)?;
        Self::from_pem(&root.pem(), &key.serialize_pem())
    }

    /// Returns the authority that currently signs the cluster's certificates. During a rotation
    /// this is the next root.
    pub fn of(cluster: &Cluster) -> Result<Self, AuthorityError> {
        let id = cluster.id.to_string();
        let former = cluster.former_roots.iter().rev().map(|former| former.successor.as_str());
        let former: String = former.collect();
        Ok(match &cluster.root_rotation {
            None => {
                let root = &cluster.root_certificate;
                let path_pem = format!("{root}{former}");
                Self { path_pem, ..Self::load(root, &cluster.root_key, id)? }
            }
            Some(next) => Self {
                trusted_pem: cluster.root_certificate.clone(),
                // Join tokens have the current root, which joining nodes look for here.
                path_pem: [
                    &next.former.successor,
                    &next.certificate,
                    &cluster.root_certificate,
                    &former,
                ]
                .map(String::as_str)
                .concat(),
                ..Self::load(&next.certificate, &next.key, id)?
            },
        })
    }

    /// Loads the authority of a new cluster, whose ID is in its root certificate. Refuses the key
    /// of another root: a damaged state must not sign certificates that nodes would reject.
    pub fn from_pem(root_pem: &str, key_pem: &str) -> Result<Self, AuthorityError> {
        let roots = pem::certificates(root_pem).map_err(|_| AuthorityError::Form)?;
        let root = roots.first().ok_or(AuthorityError::Form)?;
        Self::load(root_pem, key_pem, cluster_of_root(root)?)
    }

    pub(super) fn load(
        root_pem: &str,
        key_pem: &str,
        cluster_id: String,
    ) -> Result<Self, AuthorityError> {
        let roots = pem::certificates(root_pem).map_err(|_| AuthorityError::Form)?;
        let [root] = &roots[..] else { return Err(AuthorityError::Form) };
        // Joining nodes compute the digest of the canonical form and compare it with the token's.
        if pem::certificate_pem(root) != root_pem {
            return Err(AuthorityError::Form);
        }
        // The parser's error may quote the key.
        let key = KeyPair::from_pem(key_pem).map_err(|_| rcgen::Error::CouldNotParseKeyPair)?;
        let (_, parsed) =
            x509_parser::parse_x509_certificate(root).map_err(|_| AuthorityError::Form)?;
        if *parsed.public_key().subject_public_key.data != *key.der_bytes() {
            return Err(AuthorityError::OtherKey);
        }
        let not_after = parsed.validity().not_after.to_datetime();
        Ok(Self {
            root_pem: root_pem.to_owned(),
            trusted_pem: root_pem.to_owned(),
            path_pem: root_pem.to_owned(),
            cluster_id,
            root_not_after: not_after.into(),
            issuer: Issuer::from_ca_cert_der(root, key)?,
        })
    }

    /// Returns the root certificate, which is public.
    pub fn root_pem(&self) -> &str {
        &self.root_pem
    }

    /// Returns the root certificate that nodes trust.
    pub fn trusted_pem(&self) -> &str {
        &self.trusted_pem
    }

    /// Returns when the root certificate expires.
    pub(super) fn ends(&self) -> SystemTime {
        self.root_not_after
    }

    pub(super) fn issuer(&self) -> &Issuer<'static, KeyPair> {
        &self.issuer
    }

    /// Returns the root's private key, which gives full control of the cluster.
    pub fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Returns the digest for join tokens.
    pub fn digest(&self) -> [u8; 32] {
        ca_digest(&self.root_pem)
    }

    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Signs the key of a request for `subject`, valid for `validity` from `now`, but not longer
    /// than the root.
    ///
    /// Only the key is taken from the request; everything else in it is ignored.
    pub fn sign_csr(
        &self,
        csr_der: &[u8],
        subject: &Subject,
        validity: Duration,
        now: SystemTime,
    ) -> Result<Issued, IssueError> {
        let life = now - BACKDATE..self.end(validity, now)?;
        self.sign(csr_der, subject, new_serial(), life)
    }

    /// Signs a certificate again, with the same serial number.
    pub fn sign_again(
        &self,
        csr_der: &[u8],
        subject: &Subject,
        serial: &str,
        (issued, end): (SystemTime, SystemTime),
    ) -> Result<Issued, IssueError> {
        let digits = serial.as_bytes().chunks(2).map(|two| std::str::from_utf8(two).unwrap_or(""));
        let bytes: Vec<u8> = digits.map_while(|two| u8::from_str_radix(two, 16).ok()).collect();
        self.sign(csr_der, subject, SerialNumber::from_slice(&bytes), issued - BACKDATE..end)
    }

    fn sign(
        &self,
        csr_der: &[u8],
        subject: &Subject,
        serial: SerialNumber,
        life: Range<SystemTime>,
    ) -> Result<Issued, IssueError> {
        let key = csr::proven_key(csr_der)?;
        let mut params = self.leaf(subject)?;
        params.serial_number = Some(serial);
        params.not_before = OffsetDateTime::from(life.start);
        params.not_after = OffsetDateTime::from(life.end);
        let certificate = params.signed_by(&key, &self.issuer).map_err(IssueError::Sign)?;
        let peer = Peer::from_der(certificate.der())?;
        Ok(Issued { chain_pem: certificate.pem() + &self.path_pem, peer })
    }

    /// Generates a key and signs it, for the manager with this authority: when it creates the
    /// cluster, or if its own certificate has expired.
    pub fn issue_identity(
        &self,
        subject: &Subject,
        validity: Duration,
        now: SystemTime,
    ) -> Result<Identity, IdentityIssueError> {
        let key = NodeKey::generate()?;
        let issued = self.sign_csr(&key.csr_der()?, subject, validity, now)?;
        Ok(Identity::from_pem(&issued.chain_pem, &key.pem(), &self.trusted_pem)?)
    }

    /// Returns the parameters of a certificate, except for serial number and validity.
    fn leaf(&self, subject: &Subject) -> Result<CertificateParams, IssueError> {
        let Subject { role, node_id } = subject;
        if !is_id(node_id) {
            return Err(IssueError::Id);
        }
        let mut params =
            CertificateParams::new([role.name().to_owned()]).map_err(IssueError::Sign)?;
        let uri = format!("{NODE_URI}{node_id}").try_into().map_err(IssueError::Sign)?;
        params.subject_alt_names.push(SanType::URI(uri));
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, node_id.as_str());
        params.distinguished_name.push(DnType::OrganizationalUnitName, role.name());
        params.distinguished_name.push(DnType::OrganizationName, self.cluster_id.as_str());
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages(*role);
        params.use_authority_key_identifier_extension = true;
        Ok(params)
    }

    fn end(&self, validity: Duration, now: SystemTime) -> Result<SystemTime, IssueError> {
        if !(MIN_VALIDITY..=MAX_VALIDITY).contains(&validity) {
            return Err(IssueError::Validity { wanted: validity });
        }
        if now + MIN_VALIDITY > self.root_not_after {
            return Err(IssueError::RootEnds);
        }
        Ok((now + validity).min(self.root_not_after))
    }
}

/// Nodes are servers and clients; API clients are only clients.
fn usages(role: Role) -> Vec<ExtendedKeyUsagePurpose> {
    match role {
        Role::Manager | Role::Worker => {
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
        }
        Role::Client | Role::Reader | Role::User => vec![ExtendedKeyUsagePurpose::ClientAuth],
    }
}

/// The first bit is cleared, because DER uses it as the sign.
pub(super) fn new_serial() -> SerialNumber {
    let mut serial: [u8; SERIAL_BYTES] = rand::random();
    serial[0] &= 0x7f;
    SerialNumber::from_slice(&serial)
}

/// Omits the private key.
impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("cluster_id", &self.cluster_id).finish_non_exhaustive()
    }
}
