//! Errors of the daemon with hints for the user.

use tonic::{Code, Status};
use weft_proto::convert::{
    details::with_reason,
    reason::Reason,
    status::{hinted, no_cluster},
};

/// Error for a node outside a cluster.
pub fn not_a_member() -> Status {
    no_cluster("weft cluster init, or weft cluster join --token TOKEN HOST:2377")
}

/// Error for a node that is already in a cluster.
pub fn already_a_member() -> Status {
    let status = hinted(
        Code::FailedPrecondition,
        "this node is already part of a cluster",
        Some("leave it first: weft cluster leave"),
    );
    with_reason(status, Reason::AlreadyAMember)
}

pub fn invalid(message: impl Into<String>, hint: &str) -> Status {
    hinted(Code::InvalidArgument, message, Some(hint))
}

/// Error caused by the state of this machine, with its causes.
pub fn failed(what: &str, error: &dyn std::error::Error) -> Status {
    Status::failed_precondition(format!("{what}: {}", weft_model::error::chain(error)))
}

/// Returns the message of the innermost cause, because tonic only says "transport error". Each
/// layer repeats the text of the next one, so only the last part is used.
pub(super) fn causes(status: &Status) -> String {
    let mut texts = vec![status.message().to_owned()];
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        texts.push(error.to_string());
        cause = error.source();
    }
    texts.retain(|text| !text.is_empty() && text != "transport error");
    let innermost = texts.pop().unwrap_or_default();
    let said = innermost.rsplit(": ").next().unwrap_or(&innermost);
    said.to_owned()
}
