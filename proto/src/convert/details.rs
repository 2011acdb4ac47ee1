//! Error details for programs: `google.rpc.ErrorInfo`, and `google.rpc.BadRequest` for an invalid
//! field.

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};
use weft_model::{Rejected, spec::Invalid};

use super::field;

/// Header or trailer with the details.
pub const HEADER: &str = "grpc-status-details-bin";
/// Domain of all reasons.
const DOMAIN: &str = "weft";
/// Maximum length of a hint or detail in bytes.
pub(super) const DETAIL_MAX: usize = 1_000;

/// Adds a reason to a status without details.
pub fn with_reason(status: Status, reason: &str) -> Status {
    with_info(status, reason, &[])
}

/// Replaces the message, of which the details have a copy.
pub fn with_message(status: &Status, message: String) -> Status {
    let renamed = Status::with_metadata(status.code(), message, status.metadata().clone());
    match status.details() {
        [] => renamed,
        _ => with_details(renamed, status.get_error_details()),
    }
}

/// Adds a reason with its metadata.
fn with_info(status: Status, reason: &str, about: &[(&str, String)]) -> Status {
    let about = about.iter().map(|(key, value)| ((*key).to_owned(), shortened(value, DETAIL_MAX)));
    with_details(
        status,
        ErrorDetails::with_error_info(
            reason,
            DOMAIN,
            about.collect::<std::collections::HashMap<_, _>>(),
        ),
    )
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
    let end = (0..=most / 2).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
    let mut starts = text.len() - most / 2..text.len();
    let start = starts.find(|at| text.is_char_boundary(*at)).unwrap_or(text.len());
    format!("{}...{}", &text[..end], &text[start..])
}

/// Adds the invalid field.
pub(super) fn with_field(status: Status, invalid: &Invalid) -> Status {
    let reason = shortened(&invalid.reason, DETAIL_MAX);
    let mut details = ErrorDetails::with_bad_request_violation(field::path(&invalid.field), reason);
    details.set_error_info("INVALID_FIELD", DOMAIN, std::collections::HashMap::new());
    with_details(status, details)
}

/// Adds the reason for the rejection of a command.
pub(super) fn with_rejection(status: Status, rejected: &Rejected) -> Status {
    let object =
        |kind: &str, name: &str| vec![("kind", kind.to_owned()), ("name", name.to_owned())];
    let (reason, about) = match rejected {
        Rejected::Invalid(invalid) => return with_field(status, invalid),
        Rejected::NotFound { kind, name } => ("NOT_FOUND", object(kind, name)),
        Rejected::Exists { kind, name, .. } => ("ALREADY_EXISTS", object(kind, name)),
        Rejected::OtherEncryption { name, .. } => ("ALREADY_EXISTS", object("network", name)),
        Rejected::NameInUse { name, .. } => ("ALREADY_EXISTS", object("container", name)),
        Rejected::Stale { kind, name, found, .. } => {
            let mut about = object(kind, name);
            about.push(("version", found.to_string()));
            ("VERSION_CHANGED", about)
        }
        Rejected::InUse { kind, name, .. } => ("IN_USE", object(kind, name)),
        Rejected::Overlap { subnet, .. } => {
            ("SUBNET_OVERLAPS", vec![("subnet", subnet.to_string())])
        }
        Rejected::Address { address, network, .. } => (
            "ADDRESS_UNAVAILABLE",
            vec![("address", address.to_string()), ("network", network.clone())],
        ),
        Rejected::Exhausted { pool, .. } => ("POOL_EXHAUSTED", vec![("pool", pool.clone())]),
        Rejected::Forbidden { .. } => ("FAILED_PRECONDITION", Vec::new()),
        Rejected::OtherRequest => ("REQUEST_ID_REUSED", Vec::new()),
        Rejected::Token => ("INVALID_TOKEN", Vec::new()),
    };
    with_info(status, reason, &about)
}

/// Returns the reason of a status, if it has one.
pub fn reason_of(status: &Status) -> Option<String> {
    status.get_details_error_info().map(|info| info.reason)
}

/// Returns the kind and name of the object that a status concerns, if it names one.
pub fn object_of(status: &Status) -> Option<(String, String)> {
    let mut about = status.get_details_error_info()?.metadata;
    about.remove("kind").zip(about.remove("name"))
}

/// Returns the path of the field that a status rejects, if it names one.
pub fn field_of(status: &Status) -> Option<String> {
    let violations = status.get_details_bad_request()?.field_violations;
    violations.into_iter().next().map(|violation| violation.field)
}

/// Returns the default reason for an error code: its name.
pub fn reason_of_code(code: Code) -> &'static str {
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
