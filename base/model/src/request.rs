//! Identification of writes, so that a repeated request gets the first result.

use serde::{Deserialize, Serialize};

use crate::id::RequestId;

/// ID of a write, with a digest of the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named {
    /// ID chosen by the caller.
    pub id: RequestId,
    /// Digest of the request, unless the ID itself depends on the content.
    pub digest: Option<Digest>,
}

/// First eight bytes of the SHA-256 of a request: enough to tell two requests of one caller apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest(pub u64);

impl From<RequestId> for Named {
    fn from(id: RequestId) -> Self {
        Self { id, digest: None }
    }
}
