//! Errors as gRPC statuses: a code, a message, and a hint in the metadata.

use tonic::{Code, Status, metadata::MetadataValue};
use weft_model::{Rejected, spec::Invalid};

use super::details::{DETAIL_MAX, shortened, with_field, with_reason, with_rejection};

/// Metadata entry with the hint, in UTF-8.
pub const HINT: &str = "weft-hint-bin";
/// Metadata entry with the kind of an error that programs need to recognize.
const REFUSED: &str = "weft-refused";
/// Metadata entry with the node that answers the same command, in UTF-8.
const PLACE: &str = "weft-place-bin";
const NOT_MEMBER: &str = "not-member";
/// Metadata entry of a failed write that may still have been applied.
const OUTCOME: &str = "weft-outcome";
const UNKNOWN: &str = "unknown";

/// Hint for programs: a write with a request id is applied once, however often it is sent.
pub const RETRY: &str = "retry with the same request id";
const COPY: &str = "copy";
const NO_QUORUM: &str = "no-quorum";

/// Maximum length of a message in bytes. A status travels in HTTP/2
/// headers, with its message encoded twice, and clients end a call whose headers pass 16 KiB.
const MESSAGE_MAX: usize = 2_400;

/// Returns a status with an optional hint.
pub fn hinted(code: Code, message: impl Into<String>, hint: Option<&str>) -> Status {
    let status = Status::new(code, shortened(&message.into(), MESSAGE_MAX));
    with_hint(status, hint.unwrap_or_default())
}

/// Sets the hint of a status, unless it is empty.
pub fn with_hint(mut status: Status, hint: &str) -> Status {
    if !hint.is_empty() {
        let hint = shortened(hint, DETAIL_MAX);
        status.metadata_mut().insert_bin(HINT, MetadataValue::from_bytes(hint.as_bytes()));
    }
    status
}

/// Returns the error for a write that failed, but may have been applied.
pub fn outcome_unknown(message: impl Into<String>) -> Status {
    let mut status = hinted(Code::Unavailable, message, Some(RETRY));
    status.metadata_mut().insert(OUTCOME, MetadataValue::from_static(UNKNOWN));
    with_reason(status, "OUTCOME_UNKNOWN")
}

/// Returns the error for a cluster without a quorum, where an immediate retry does not help.
pub fn no_quorum(message: impl Into<String>) -> Status {
    let hint = "start the daemon on these hosts: systemctl start weft; if they are lost for good, on a \
                remaining manager: weft cluster init --force-new-cluster";
    no_quorum_with_hint(message, hint)
}

/// Like [`no_quorum`], for managers that are missing for a known reason.
pub fn no_quorum_with_hint(message: impl Into<String>, hint: &str) -> Status {
    let mut status = hinted(Code::Unavailable, message, Some(hint));
    status.metadata_mut().insert(REFUSED, MetadataValue::from_static(NO_QUORUM));
    with_reason(status, "NO_QUORUM")
}

/// Returns whether the error is a missing quorum.
pub fn is_no_quorum(status: &Status) -> bool {
    status.metadata().get(REFUSED).is_some_and(|reason| reason == NO_QUORUM)
}

/// Returns whether the failed write may have been applied.
pub fn is_outcome_unknown(status: &Status) -> bool {
    status.metadata().get(OUTCOME).is_some_and(|outcome| outcome == UNKNOWN)
}

/// Returns the hint of a status.
pub fn hint_of(status: &Status) -> Option<String> {
    text_of(status, HINT)
}

fn text_of(status: &Status, key: &'static str) -> Option<String> {
    let value = status.metadata().get_bin(key)?.to_bytes().ok()?;
    String::from_utf8(value.to_vec()).ok()
}

/// Returns the error for a command that another node answers; `place` names it, as in "node n2".
pub fn elsewhere(code: Code, message: impl Into<String>, place: &str) -> Status {
    let status = with_reason(hinted(code, message, Some(&format!("ask {place}"))), "OTHER_NODE");
    with_place(status, place)
}

/// Adds the node that answers the same command.
pub fn with_place(mut status: Status, place: &str) -> Status {
    status.metadata_mut().insert_bin(PLACE, MetadataValue::from_bytes(place.as_bytes()));
    status
}

/// Returns the node that answers the same command, if the status names one.
pub fn place_of(status: &Status) -> Option<String> {
    text_of(status, PLACE)
}

/// Returns the error for a caller whose node was removed from the cluster.
pub fn not_member(message: impl Into<String>) -> Status {
    let hint = "the node was removed: weft cluster leave, then join again";
    let mut status = hinted(Code::PermissionDenied, message, Some(hint));
    status.metadata_mut().insert(REFUSED, MetadataValue::from_static(NOT_MEMBER));
    with_reason(status, "NOT_A_MEMBER")
}

/// Returns whether a manager has reported that the caller's node is not a member.
pub fn is_not_member(status: &Status) -> bool {
    let reason = status.metadata().get(REFUSED);
    status.code() == Code::PermissionDenied && reason.is_some_and(|reason| reason == NOT_MEMBER)
}

/// Hint for a host with a copy of a node's state directory.
pub const COPY_HINT: &str =
    "to make this host a separate node: weft cluster leave --force, then weft cluster join";

/// Returns the error for a caller with a copy of another machine's state directory.
pub fn copy(message: impl Into<String>) -> Status {
    let mut status = hinted(Code::FailedPrecondition, message, Some(COPY_HINT));
    status.metadata_mut().insert(REFUSED, MetadataValue::from_static(COPY));
    with_reason(status, "MACHINE_COPIED")
}

/// Returns whether a manager has reported that the state directory is a copy.
pub fn is_copy(status: &Status) -> bool {
    let reason = status.metadata().get(REFUSED);
    status.code() == Code::FailedPrecondition && reason.is_some_and(|reason| reason == COPY)
}

/// Returns the error of a locked manager, which has not received the key for its encrypted files
/// yet.
pub fn locked() -> Status {
    let hint = "on another manager, weft cluster unlock-key shows the key";
    with_reason(hinted(Code::FailedPrecondition, LOCKED, Some(hint)), "LOCKED")
}

/// Message of a locked manager.
pub const LOCKED: &str = "this manager is locked: run weft cluster unlock";

/// Converts the rejection of a command to a status.
pub fn refused(rejected: &Rejected) -> Status {
    let status = hinted(code_of(rejected), rejected.to_string(), rejected.hint().as_deref());
    with_rejection(status, rejected)
}

/// Converts an invalid field to a status.
pub fn invalid(invalid: &Invalid) -> Status {
    let status = hinted(Code::InvalidArgument, invalid.to_string(), invalid.hint.as_deref());
    with_field(status, invalid)
}

fn code_of(rejected: &Rejected) -> Code {
    match rejected {
        Rejected::NotFound { .. } => Code::NotFound,
        Rejected::Exists { .. } | Rejected::OtherEncryption { .. } | Rejected::NameInUse { .. } => {
            Code::AlreadyExists
        }
        Rejected::Stale { .. } => Code::Aborted,
        Rejected::InUse { .. }
        | Rejected::Overlap { .. }
        | Rejected::Address { .. }
        | Rejected::Forbidden { .. } => Code::FailedPrecondition,
        Rejected::Exhausted { .. } => Code::ResourceExhausted,
        Rejected::Invalid(_) | Rejected::OtherRequest => Code::InvalidArgument,
        Rejected::Token => Code::Unauthenticated,
    }
}

#[cfg(test)]
mod tests {
    use tonic_types::StatusExt as _;

    use super::*;
    use crate::convert::details::reason_of;

    #[test]
    fn hint_is_in_the_metadata() {
        let status = refused(&Rejected::Token);
        assert_eq!(status.code(), Code::Unauthenticated);
        assert_eq!(status.message(), "the join token is not valid for this cluster");
        assert!(hint_of(&status).unwrap().contains("weft cluster join-token"));
        assert_eq!(reason_of(&status).as_deref(), Some("INVALID_TOKEN"));
        let bare = hinted(Code::Internal, "x", Some(""));
        assert_eq!(hint_of(&bare), None);
    }

    #[test]
    fn invalid_field_is_named_by_its_path() {
        let status = refused(
            &Invalid::new(weft_model::spec::Field::UpdateDelay, "25h", "at most 24h").into(),
        );
        let violations = status.get_details_bad_request().unwrap().field_violations;
        assert_eq!(violations[0].field, "spec.update.delay");
        assert_eq!(violations[0].description, "at most 24h");
        assert_eq!(reason_of(&status).as_deref(), Some("INVALID_FIELD"));
    }

    #[test]
    fn status_about_a_long_name_fits_in_the_headers() {
        let name = "\u{20ac}".repeat(20_000) + "z";
        let status =
            refused(&Rejected::InUse { kind: "network".into(), name, users: vec!["a".into()] });
        assert!(status.message().contains("..."), "{status:?}");
        let mut headers = http::HeaderMap::new();
        status.add_header(&mut headers).unwrap();
        let sizes = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 32);
        assert!(sizes.sum::<usize>() < 16 << 10);
    }
}
