//! Subject of a certificate: role, node and cluster, as written by the CA.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use thiserror::Error;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// Maximum length of an ID in a certificate: that of common and organization names (RFC 5280
/// appendix A.1, `ub-common-name`). 32 bytes in hexadecimal fit exactly.
pub const MAX_ID_LENGTH: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Is a member of the Raft group, and serves the other nodes.
    Manager,
    /// Runs tasks.
    Worker,
    Client,
    /// A client of the API with read-only access.
    Reader,
    /// A client whose rights are in the state.
    User,
}

impl Role {
    pub const ALL: [Self; 5] =
        [Self::Manager, Self::Worker, Self::Client, Self::Reader, Self::User];

    /// Returns the organizational unit of the certificate, which is also its first DNS name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Manager => "weft-manager",
            Self::Worker => "weft-worker",
            Self::Client => "weft-client",
            Self::Reader => "weft-reader",
            Self::User => "weft-user",
        }
    }
}

impl From<weft_model::spec::Role> for Role {
    fn from(role: weft_model::spec::Role) -> Self {
        match role {
            weft_model::spec::Role::Manager => Self::Manager,
            weft_model::spec::Role::Worker => Self::Worker,
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Holder of a verified certificate.
///
/// Parsing does not verify signatures: only use a `Peer` from a completed handshake, or of the own
/// certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub role: Role,
    /// ID of the node, or name of the client.
    pub node_id: String,
    /// ID of the cluster that issued the certificate.
    pub cluster_id: String,
    /// Serial number in lower-case hexadecimal, which identifies the certificate for revocation.
    pub serial: String,
    /// First second of validity.
    pub not_before: SystemTime,
    /// Last second of validity.
    pub not_after: SystemTime,
}

/// Error for a certificate that does not belong to a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum PeerError {
    /// Not X.509, or followed by other data.
    #[error("certificate cannot be parsed")]
    Syntax,
    /// A subject field is missing, repeated, or not text.
    #[error("certificate subject must have exactly one {field} of text")]
    Field {
        /// `CN`, `OU` or `O`.
        field: &'static str,
    },
    /// The organizational unit is not a role.
    #[error("certificate role `{}` is unknown", .found.escape_default())]
    Role {
        /// The organizational unit, cut to the length of an ID.
        found: String,
    },
    #[error(
        "certificate {field} must be 1 to {MAX_ID_LENGTH} characters of a-z, 0-9, `-`, `_` and `.`"
    )]
    Id {
        /// `CN` or `O`.
        field: &'static str,
    },
    /// A time is before 1970.
    #[error("certificate validity cannot be represented")]
    Validity,
}

impl Peer {
    pub fn from_der(der: &[u8]) -> Result<Self, PeerError> {
        let (rest, certificate) =
            x509_parser::parse_x509_certificate(der).map_err(|_| PeerError::Syntax)?;
        if !rest.is_empty() {
            return Err(PeerError::Syntax);
        }
        let subject = certificate.subject();
        let unit = only(subject.iter_organizational_unit(), "OU")?;
        let role = Role::ALL
            .into_iter()
            .find(|role| role.name() == unit)
            .ok_or_else(|| PeerError::Role { found: unit.chars().take(MAX_ID_LENGTH).collect() })?;
        let validity = certificate.validity();
        Ok(Self {
            role,
            node_id: id(subject.iter_common_name(), "CN")?,
            cluster_id: cluster_id(subject)?,
            serial: serial_hex(certificate.raw_serial()),
            not_before: time(validity.not_before.timestamp())?,
            not_after: time(validity.not_after.timestamp())?,
        })
    }

    pub fn is_valid_at(&self, now: SystemTime) -> bool {
        (self.not_before..=self.not_after).contains(&now)
    }
}

/// Returns the cluster of a subject (of a node or of a root).
fn cluster_id(subject: &X509Name<'_>) -> Result<String, PeerError> {
    id(subject.iter_organization(), "O")
}

/// Returns the cluster of a root certificate in DER.
pub fn cluster_of_root(der: &[u8]) -> Result<String, PeerError> {
    let (_, certificate) =
        x509_parser::parse_x509_certificate(der).map_err(|_| PeerError::Syntax)?;
    cluster_id(certificate.subject())
}

pub fn is_id(id: &str) -> bool {
    (1..=MAX_ID_LENGTH).contains(&id.len())
        && id.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.'))
}

fn id<'a>(
    values: impl Iterator<Item = &'a AttributeTypeAndValue<'a>>,
    field: &'static str,
) -> Result<String, PeerError> {
    let value = only(values, field)?;
    if is_id(value) { Ok(value.to_owned()) } else { Err(PeerError::Id { field }) }
}

/// Returns the only subject field of a kind. Several are an error, because two parsers could see
/// two different nodes.
fn only<'a>(
    mut values: impl Iterator<Item = &'a AttributeTypeAndValue<'a>>,
    field: &'static str,
) -> Result<&'a str, PeerError> {
    match (values.next(), values.next()) {
        (Some(value), None) => value.as_str().map_err(|_| PeerError::Field { field }),
        _ => Err(PeerError::Field { field }),
    }
}

/// Returns a serial number in hexadecimal, without the sign byte that DER may add.
fn serial_hex(raw: &[u8]) -> String {
    let digits = raw.strip_prefix(&[0]).filter(|rest| !rest.is_empty()).unwrap_or(raw);
    digits.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn time(unix_seconds: i64) -> Result<SystemTime, PeerError> {
    let seconds = u64::try_from(unix_seconds).map_err(|_| PeerError::Validity)?;
    Ok(UNIX_EPOCH + Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::DnType::{CommonName, OrganizationName, OrganizationalUnitName};
    use rcgen::{CertificateParams, DistinguishedName, KeyPair, SerialNumber};

    fn certificate(values: [&str; 3]) -> Vec<u8> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        let fields = [CommonName, OrganizationalUnitName, OrganizationName].into_iter();
        for (field, value) in fields.zip(values).filter(|(_, value)| !value.is_empty()) {
            params.distinguished_name.push(field, value);
        }
        params.serial_number = Some(SerialNumber::from_slice(&[0xfe, 1]));
        params.not_before = rcgen::date_time_ymd(2030, 1, 1);
        params.not_after = rcgen::date_time_ymd(2030, 1, 2);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().to_vec()
    }

    #[test]
    fn subject_becomes_a_peer() {
        let der = certificate(["0a1b", "weft-worker", "c1"]);
        let peer = Peer::from_der(&der).unwrap();
        assert_eq!(peer.role, Role::Worker);
        assert_eq!((peer.node_id.as_str(), peer.cluster_id.as_str()), ("0a1b", "c1"));
        assert_eq!(peer.serial, "fe01");
        assert_eq!(peer.not_after.duration_since(peer.not_before).unwrap().as_secs(), 86_400);
        assert!(peer.is_valid_at(peer.not_after));
        assert!(!peer.is_valid_at(peer.not_after + Duration::from_secs(1)));
        assert_eq!(Peer::from_der(&[&der[..], &[0]].concat()), Err(PeerError::Syntax));
        assert_eq!(Peer::from_der(&der[..der.len() - 1]), Err(PeerError::Syntax));
    }

    #[test]
    fn invalid_subjects_are_errors() {
        let long = "a".repeat(MAX_ID_LENGTH + 1);
        // An empty text stands for a missing field.
        for (values, expected) in [
            (["", "weft-worker", "c"], PeerError::Field { field: "CN" }),
            (["n", "weft-worker", ""], PeerError::Field { field: "O" }),
            (["n", "", "c"], PeerError::Field { field: "OU" }),
            (["n", "root", "c"], PeerError::Role { found: "root".into() }),
            (["N", "weft-worker", "c"], PeerError::Id { field: "CN" }),
            (["n", "weft-worker", "c/d"], PeerError::Id { field: "O" }),
            ([&long, "weft-worker", "c"], PeerError::Id { field: "CN" }),
        ] {
            assert_eq!(Peer::from_der(&certificate(values)), Err(expected));
        }
    }

    proptest::proptest! {
        #[test]
        fn parser_never_panics(bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..400)) {
            proptest::prop_assert!(Peer::from_der(&bytes).is_err());
        }
    }
}
