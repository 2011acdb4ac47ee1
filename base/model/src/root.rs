//! Replacement of the cluster's root certificate.
//!
//! During the replacement, nodes trust the current root, which has certified the key of the next
//! one. Certificates of both are therefore valid on every node, whether or not it has learned of
//! the change. Nodes get certificates of the next root one by one. When all have one, the next root
//! becomes the current one.

use serde::{Deserialize, Serialize};

use crate::schema::is_default;

/// Maximum number of former roots kept, for error messages and for nodes that were offline.
pub const FORMER_ROOTS_MAX: usize = 4;

pub type Secret = [u8; 16];

/// A root certificate that has been or is being replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerRoot {
    /// SHA-256 of its public key, in hexadecimal.
    pub id: String,
    /// Certificate in PEM.
    pub certificate: String,
    /// Key of its successor, certified by this root, in PEM.
    pub successor: String,
}

/// Hides the key and the tokens.
impl std::fmt::Debug for RootRotation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RootRotation").field("id", &self.id).finish_non_exhaustive()
    }
}

/// A replacement of the root certificate in progress.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootRotation {
    /// SHA-256 of the next root's public key, in hexadecimal.
    pub id: String,
    /// Next root certificate in PEM.
    pub certificate: String,
    /// Private key of the next root certificate in PEM.
    pub key: String,
    /// Current root certificate.
    pub former: FormerRoot,
    /// Permanent join token for workers, valid from the end of the rotation.
    pub worker_token: Secret,
    /// Permanent join token for managers, valid from the end of the rotation.
    pub manager_token: Secret,
    /// Whether the rotation also waits for API clients with certificates of the current root.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keep_clients: bool,
    /// New roots of unfinished rotations that this one has replaced, in PEM.
    #[serde(default, skip_serializing_if = "is_default")]
    pub abandoned: Vec<String>,
}

/// Root certificates that a node needs to know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootsItem {
    /// Trusted root certificate in PEM.
    pub certificate: String,
    /// Root certificate that must have issued the node's certificate, if it is not the trusted one,
    /// in PEM.
    #[serde(default, skip_serializing_if = "is_default")]
    pub next: String,
    /// Root certificates that are no longer valid, in PEM.
    #[serde(default, skip_serializing_if = "is_default")]
    pub former: Vec<String>,
}
