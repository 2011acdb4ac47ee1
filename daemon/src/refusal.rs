//! Errors of the daemon with hints for the user.

use tonic::{Code, Status};
use weft_proto::convert::status::{hinted, locked};

use super::node::Node;

/// Error for a node outside a cluster.
pub fn not_a_member() -> Status {
    hinted(
        Code::FailedPrecondition,
        "this node is not part of a cluster",
        Some("weft cluster init, or weft cluster join --token TOKEN HOST:2377"),
    )
}

/// Error for a node that is locked or not in a cluster.
pub fn not_available(node: &Node) -> Status {
    if node.is_locked() { locked() } else { not_a_member() }
}

/// Error for a node that is already in a cluster.
pub fn already_a_member() -> Status {
    hinted(
        Code::FailedPrecondition,
        "this node is already part of a cluster",
        Some("leave it first: weft cluster leave"),
    )
}

/// Error for an invalid value.
pub fn invalid(message: impl Into<String>, hint: &str) -> Status {
    hinted(Code::InvalidArgument, message, Some(hint))
}

/// Error caused by the state of this machine, with its causes.
pub fn failed(what: &str, error: &dyn std::error::Error) -> Status {
    Status::failed_precondition(format!("{what}: {}", weft_model::error::chain(error)))
}
