//! Error details for programs: `google.rpc.ErrorInfo`, and `google.rpc.BadRequest` for an invalid
//! field.

use std::collections::HashMap;

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, ErrorInfo, StatusExt as _};
use weft_model::{Rejected, spec::Invalid};

use super::{field, reason::Reason};

/// Header or trailer with the details.
pub const HEADER: &str = "grpc-status-details-bin";
const DOMAIN: &str = "weft";
/// Maximum length of a hint or detail in bytes.
pub(super) const DETAIL_MAX: usize = 1_000;
/// Key for the object of a stack that an error concerns, as `KIND NAME`.
const SUBJECT: &str = "subject";
/// Key for the role that the other node of [`Reason::OtherNode`] must have.
pub(super) const ROLE: &str = "role";
pub(super) const MANAGER: &str = "manager";

/// Adds a reason to a status without details.
pub fn with_reason(status: Status, reason: Reason) -> Status {
    with_info(status, reason, &[])
}

/// Gives a status without details the name of its code as the reason.
pub fn with_default_reason(status: Status) -> Status {
    let info = ErrorDetails::with_error_info(reason_of_code(status.code()), DOMAIN, HashMap::new());
    with_details(status, info)
}

/// Replaces the message, of which the details have a copy.
pub fn with_message(status: &Status, message: String) -> Status {
    let renamed = Status::with_metadata(status.code(), message, status.metadata().clone());
    match status.details() {
        [] => renamed,
        _ => with_details(renamed, status.get_error_details()),
    }
}

/// Names the object of a stack that an error concerns, in the message and for [`subject_of`].
pub fn with_subject(status: &Status, subject: String) -> Status {
    let message = format!("{subject}: {}", status.message());
    let (mut details, mut info) = (status.get_error_details(), info(status));
    info.metadata.insert(SUBJECT.to_owned(), subject);
    details.set_error_info(info.reason, DOMAIN, info.metadata);
    with_details(Status::with_metadata(status.code(), message, status.metadata().clone()), details)
}

/// Adds a reason with its metadata.
pub(super) fn with_info(status: Status, reason: Reason, about: &[(&str, String)]) -> Status {
    let about = about.iter().map(|(key, value)| ((*key).to_owned(), shortened(value, DETAIL_MAX)));
    let about: HashMap<_, _> = about.collect();
    with_details(status, ErrorDetails::with_error_info(reason.word(), DOMAIN, about))
}

fn with_details(status: Status, details: ErrorDetails) -> Status {
    if !status.details().is_empty() {
        return status;
    }
    let (code, metadata) = (status.code(), status.metadata().clone());
    Status::with_error_details_and_metadata(code, status.message(), details, metadata)
}

/// Leaves out the middle of a text of more than `most` bytes. A message names its subject first
/// and its cause last.
pub(super) fn shortened(text: &str, most: usize) -> String {
    if text.len() <= most {
        return text.to_owned();
    }
    let end = text.floor_char_boundary(most / 2);
    let start = text.ceil_char_boundary(text.len() - most / 2);
    format!("{}...{}", &text[..end], &text[start..])
}

pub(super) fn with_field(status: Status, invalid: &Invalid) -> Status {
    let reason = shortened(&invalid.reason, DETAIL_MAX);
    let mut details = ErrorDetails::with_bad_request_violation(field::path(&invalid.field), reason);
    details.set_error_info(Reason::InvalidField.word(), DOMAIN, HashMap::new());
    with_details(status, details)
}

/// Adds the reason for the rejection of a command.
pub(super) fn with_rejection(status: Status, rejected: &Rejected) -> Status {
    let object =
        |kind: &str, name: &str| vec![("kind", kind.to_owned()), ("name", name.to_owned())];
    let (reason, about) = match rejected {
        Rejected::Invalid(invalid) => return with_field(status, invalid),
        Rejected::NotFound { kind, name } => (Reason::NotFound, object(kind, name)),
        Rejected::Exists { kind, name, .. } => (Reason::AlreadyExists, object(kind, name)),
        Rejected::OtherEncryption { name, .. } => (Reason::AlreadyExists, object("network", name)),
        Rejected::NameInUse { name, .. } => (Reason::AlreadyExists, object("container", name)),
        Rejected::Stale { kind, name, found, .. } => {
            let mut about = object(kind, name);
            about.push(("version", found.to_string()));
            (Reason::VersionChanged, about)
        }
        Rejected::InUse { kind, name, .. } => (Reason::InUse, object(kind, name)),
        Rejected::Overlap { subnet, .. } => {
            (Reason::SubnetOverlaps, vec![("subnet", subnet.to_string())])
        }
        Rejected::Address { address, network, .. } => (
            Reason::AddressUnavailable,
            vec![("address", address.to_string()), ("network", network.clone())],
        ),
        Rejected::Exhausted { pool, .. } => (Reason::PoolExhausted, vec![("pool", pool.clone())]),
        Rejected::Forbidden { .. } if *rejected == Rejected::no_cluster() => {
            (Reason::NoCluster, Vec::new())
        }
        Rejected::Forbidden { .. } => return with_default_reason(status),
        Rejected::NotGranted { .. } => (Reason::NotAllowed, Vec::new()),
        Rejected::OtherRequest => (Reason::RequestIdReused, Vec::new()),
        Rejected::Token => (Reason::InvalidToken, Vec::new()),
    };
    with_info(status, reason, &about)
}

/// Returns the reason of a status, unless it has only its code.
pub fn reason_of(status: &Status) -> Option<Reason> {
    let word = info(status).reason;
    Reason::ALL.iter().copied().find(|reason| reason.word() == word)
}

/// Returns the kind and name of the object that a status concerns, if it names one.
pub fn object_of(status: &Status) -> Option<(String, String)> {
    let mut about = info(status).metadata;
    about.remove("kind").zip(about.remove("name"))
}

/// Returns the object of a stack that the error of a deployment concerns, as `KIND NAME`.
pub fn subject_of(status: &Status) -> Option<String> {
    info(status).metadata.remove(SUBJECT)
}

/// Returns the reason and metadata of a status.
pub fn info(status: &Status) -> ErrorInfo {
    let default = || ErrorInfo::new(reason_of_code(status.code()), DOMAIN, HashMap::new());
    status.get_details_error_info().unwrap_or_else(default)
}

/// Returns the path of the field that a status rejects, if it names one.
pub fn field_of(status: &Status) -> Option<String> {
    let violations = status.get_details_bad_request()?.field_violations;
    violations.into_iter().next().map(|violation| violation.field)
}

/// Returns the default reason for an error code: its name.
fn reason_of_code(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}
