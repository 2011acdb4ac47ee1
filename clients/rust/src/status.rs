//! Questions about the status of a failed call.

use tonic::{Code, Status};

/// Metadata key with the exit code for a command that could not be started.
const EXIT_KEY: &str = "weft-exit-code";

/// Returns whether the node's own networks are not available to this client.
pub fn is_forbidden(status: &Status) -> bool {
    matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated | Code::Unimplemented)
}

pub fn exit_code(status: &Status) -> Option<u8> {
    status.metadata().get(EXIT_KEY)?.to_str().ok()?.parse().ok()
}
