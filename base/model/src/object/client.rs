//! Clients of the API.

use serde::{Deserialize, Serialize};

use crate::{schema::is_default, time::Time};

/// Separator of the serial numbers in the result of a revocation.
pub const SERIALS_BETWEEN: &str = " ";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientRole {
    #[default]
    Admin,
    Read,
}

/// Certificate of an API client, stored at least until it expires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientCertificate {
    /// Serial number in lower-case hexadecimal; unique to this certificate.
    pub serial: String,
    /// Name of the client, which may have several certificates.
    pub name: String,
    pub issued: Time,
    pub expires: Time,
    pub revoked: Option<Time>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub client_role: ClientRole,
    /// Whether the certificate was issued by a root that has been or is being replaced.
    #[serde(default, skip_serializing_if = "is_default")]
    pub former_root: bool,
}

impl ClientCertificate {
    /// Serial number of the record that stands for all certificates without one of their own.
    pub const UNLISTED: &str = "unlisted";

    /// Returns the record that revokes all certificates without one of their own.
    pub fn revocation_of_unlisted(now: Time) -> Self {
        const YEAR_9000: Time = Time(221_845_392_000_000);
        Self {
            serial: Self::UNLISTED.to_owned(),
            name: "*".to_owned(),
            issued: now,
            expires: YEAR_9000,
            revoked: Some(now),
            client_role: ClientRole::Admin,
            former_root: false,
        }
    }
}
