//! Errors as gRPC statuses: a code, a message, and a hint in the metadata.

use tonic::{Code, Status, metadata::MetadataValue};
use weft_model::{Rejected, rejected::NO_CLUSTER, spec::Invalid};

use super::{
    details::{
        DETAIL_MAX, MANAGER, ROLE, info, object_of, reason_of, shortened, with_field, with_info,
        with_reason, with_rejection,
    },
    reason::Reason,
};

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
const NOT_A_MANAGER: &str = "this node is not a manager";
const COPY: &str = "copy";
const NO_QUORUM: &str = "no-quorum";

/// Maximum length of a message in bytes. A status travels in HTTP/2
/// headers, with its message encoded twice, and clients end a call whose headers pass 16 KiB.
const MESSAGE_MAX: usize = 2_400;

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
    with_reason(status, Reason::OutcomeUnknown)
}

/// Returns the error for a cluster without a quorum, where an immediate retry does not help.
pub fn no_quorum(message: impl Into<String>) -> Status {
    let hint = "start the daemon on these hosts: systemctl start weft; if they have new addresses: \
                weft cluster reconnect HOST:PORT...; if they are lost for good, on a \
                remaining manager: weft cluster init --force-new-cluster";
    no_quorum_with_hint(message, hint)
}

/// Like [`no_quorum`], for managers that are missing for a known reason.
pub fn no_quorum_with_hint(message: impl Into<String>, hint: &str) -> Status {
    let mut status = hinted(Code::Unavailable, message, Some(hint));
    status.metadata_mut().insert(REFUSED, MetadataValue::from_static(NO_QUORUM));
    with_reason(status, Reason::NoQuorum)
}

pub fn is_no_quorum(status: &Status) -> bool {
    status.metadata().get(REFUSED).is_some_and(|reason| reason == NO_QUORUM)
}

/// Returns whether the failed write may have been applied.
pub fn is_outcome_unknown(status: &Status) -> bool {
    status.metadata().get(OUTCOME).is_some_and(|outcome| outcome == UNKNOWN)
}

pub fn hint_of(status: &Status) -> Option<String> {
    text_of(status, HINT)
}

fn text_of(status: &Status, key: &'static str) -> Option<String> {
    let value = status.metadata().get_bin(key)?.to_bytes().ok()?;
    String::from_utf8(value.to_vec()).ok()
}

/// Returns the error for a command that another node answers; `place` names it, as in "node n2".
pub fn elsewhere(code: Code, message: impl Into<String>, place: &str) -> Status {
    with_reason(ask(code, message, place), Reason::OtherNode)
}

/// Returns the error of a worker for a command that the manager at `place` answers. `more` continues
/// the message.
pub fn ask_manager(code: Code, more: &str, place: &str) -> Status {
    let status = ask(code, format!("{NOT_A_MANAGER}, and {more}"), place);
    with_info(status, Reason::OtherNode, &[(ROLE, MANAGER.to_owned())])
}

fn ask(code: Code, message: impl Into<String>, place: &str) -> Status {
    with_place(hinted(code, message, Some(&format!("ask {place}"))), place)
}

/// Returns the error of a worker for a call that only managers answer.
pub fn needs_manager(code: Code, hint: Option<&str>) -> Status {
    with_reason(hinted(code, NOT_A_MANAGER, hint), Reason::NeedsManager)
}

/// Returns whether a call has failed because the node is a worker.
pub fn is_not_manager(status: &Status) -> bool {
    reason_of(status) == Some(Reason::NeedsManager)
        || info(status).metadata.get(ROLE).is_some_and(|role| role == MANAGER)
}

/// Returns the error of a node outside a cluster.
pub fn no_cluster(hint: &str) -> Status {
    with_reason(hinted(Code::FailedPrecondition, NO_CLUSTER, Some(hint)), Reason::NoCluster)
}

/// Returns whether a call has failed because the node is in no cluster.
pub fn has_no_cluster(status: &Status) -> bool {
    reason_of(status) == Some(Reason::NoCluster)
}

/// Marks an error as that of an image which the node does not have.
pub fn missing_image(status: Status, name: &str) -> Status {
    with_info(status, Reason::NotFound, &[("kind", "image".to_owned()), ("name", name.to_owned())])
}

/// Returns whether pulling an image would help.
pub fn is_missing_image(status: &Status) -> bool {
    status.code() == Code::NotFound && object_of(status).is_some_and(|(kind, _)| kind == "image")
}

/// Passes on the error of another call with a new message. Keeps the hint, and a reason that says why
/// no manager could be asked; the other details and metadata belong to that call.
pub fn relayed(status: &Status, message: impl Into<String>) -> Status {
    let relayed = hinted(status.code(), message, hint_of(status).as_deref());
    match reason_of(status) {
        Some(reason @ (Reason::NoCluster | Reason::Locked)) => with_reason(relayed, reason),
        _ if is_not_manager(status) => with_reason(relayed, Reason::NeedsManager),
        _ => relayed,
    }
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
    with_reason(status, Reason::NotAMember)
}

/// Returns whether a manager has reported that the caller's node is not a member.
pub fn is_not_member(status: &Status) -> bool {
    let reason = status.metadata().get(REFUSED);
    status.code() == Code::PermissionDenied && reason.is_some_and(|reason| reason == NOT_MEMBER)
}

/// Hint for a host with a copy of a node's state directory.
pub const COPY_HINT: &str = "to make this host a separate node: weft cluster leave --force, then weft cluster join; \
     to replace the other machine: shut that down, then restart this daemon";

/// Returns the error for a caller with a copy of another machine's state directory.
pub fn copy(message: impl Into<String>) -> Status {
    let mut status = hinted(Code::FailedPrecondition, message, Some(COPY_HINT));
    status.metadata_mut().insert(REFUSED, MetadataValue::from_static(COPY));
    with_reason(status, Reason::MachineCopied)
}

/// Returns whether a manager has reported that the state directory is a copy.
pub fn is_copy(status: &Status) -> bool {
    let reason = status.metadata().get(REFUSED);
    status.code() == Code::FailedPrecondition && reason.is_some_and(|reason| reason == COPY)
}

/// Returns the error of a locked manager, which has not received the key for its encrypted files
/// yet.
pub fn locked() -> Status {
    locked_with_hint("on another manager, weft cluster unlock-key shows the key")
}

/// Like [`locked`], for a command that has another way out.
pub fn locked_with_hint(hint: &str) -> Status {
    with_reason(hinted(Code::FailedPrecondition, LOCKED, Some(hint)), Reason::Locked)
}

/// Message of a locked manager.
pub const LOCKED: &str = "this manager is locked: run weft cluster unlock";

pub fn refused(rejected: &Rejected) -> Status {
    let status = hinted(code_of(rejected), rejected.to_string(), rejected.hint().as_deref());
    with_rejection(status, rejected)
}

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
        Rejected::NotGranted { .. } => Code::PermissionDenied,
        Rejected::Token => Code::Unauthenticated,
    }
}

#[cfg(test)]
mod tests {
    use tonic_types::StatusExt as _;

    use super::*;
    use crate::convert::details::{subject_of, with_default_reason, with_message, with_subject};

    /// Returns what a client can tell about a status.
    fn known(status: &Status) -> (Option<Reason>, bool, bool) {
        (reason_of(status), is_not_manager(status), is_missing_image(status))
    }

    #[test]
    fn errors_are_known_whatever_their_message() {
        let denied = Code::PermissionDenied;
        for (status, wanted) in [
            (no_cluster(""), (Some(Reason::NoCluster), false, false)),
            (refused(&Rejected::no_cluster()), (Some(Reason::NoCluster), false, false)),
            (relayed(&no_cluster(""), ""), (Some(Reason::NoCluster), false, false)),
            (relayed(&locked(), ""), (Some(Reason::Locked), false, false)),
            (relayed(&not_member(""), ""), (None, false, false)),
            (needs_manager(denied, None), (Some(Reason::NeedsManager), true, false)),
            (ask_manager(denied, "", "m"), (Some(Reason::OtherNode), true, false)),
            (elsewhere(denied, "", "n"), (Some(Reason::OtherNode), false, false)),
            (missing_image(Status::not_found(""), "a"), (Some(Reason::NotFound), false, true)),
        ] {
            assert_eq!(known(&with_message(&status, "other words".into())), wanted, "{status:?}");
        }
        let about = with_subject(&no_cluster(""), "service web".into());
        let about = with_message(&about, "other: words".into());
        assert_eq!(subject_of(&about).as_deref(), Some("service web"));
        assert_eq!(info(&about).reason, "NO_CLUSTER");
    }

    #[test]
    fn errors_are_not_known_by_their_message() {
        let state = Code::FailedPrecondition;
        let bare = with_default_reason(Status::new(state, "this node is not part of a cluster"));
        assert_eq!(known(&bare), (None, false, false));
        let limited = elsewhere(state, "this node is not a manager, and sees only itself", "m");
        assert_eq!(known(&limited), (Some(Reason::OtherNode), false, false));
        assert_eq!(subject_of(&Status::invalid_argument("service web: invalid --user")), None);
    }

    #[test]
    fn hint_is_in_the_metadata() {
        let status = refused(&Rejected::Token);
        assert_eq!(status.code(), Code::Unauthenticated);
        assert_eq!(status.message(), "the join token is not valid for this cluster");
        assert!(hint_of(&status).unwrap().contains("weft cluster join-token"));
        assert_eq!(reason_of(&status), Some(Reason::InvalidToken));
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
        assert_eq!(reason_of(&status), Some(Reason::InvalidField));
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
