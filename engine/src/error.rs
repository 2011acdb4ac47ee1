//! Errors with Docker's status codes.

use http::StatusCode;
use tonic::{Code, Status};
use weft_client::{
    commands::reach::{has_no_cluster, is_not_manager},
    error::CliError,
};
use weft_proto::convert::status::{LOCKED, RETRY, hint_of};

pub type Result<T> = std::result::Result<T, Error>;

#[derive(Debug)]
pub struct Error {
    pub status: StatusCode,
    pub message: String,
}

impl Error {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    /// Returns the error for a missing object, in the words that clients look for.
    pub fn no_such(kind: &str, name: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, format!("No such {kind}: {name}"))
    }

    pub fn unsupported(feature: &str) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, format!("Weft does not support {feature}"))
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        let message = match hint_of(&status).filter(|hint| hint != RETRY) {
            Some(hint) => format!("{} (hint: {hint})", status.message()),
            None => status.message().to_owned(),
        };
        if needs_manager(&status) {
            let message = format!("This node is not a swarm manager: {message}");
            return Self::new(StatusCode::SERVICE_UNAVAILABLE, message);
        }
        let code = match status.code() {
            Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::AlreadyExists | Code::FailedPrecondition => StatusCode::CONFLICT,
            Code::PermissionDenied | Code::Unauthenticated => StatusCode::FORBIDDEN,
            Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            // Clients retry an update when they find these words.
            Code::Aborted => {
                let message = format!("update out of sequence: {message}");
                return Self::new(StatusCode::INTERNAL_SERVER_ERROR, message);
            }
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(code, message)
    }
}

impl From<CliError> for Error {
    fn from(error: CliError) -> Self {
        match error {
            CliError::Unreachable { .. } => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
            }
            _ => Self::invalid(error.to_string()),
        }
    }
}

/// Returns whether a call failed because this node is not an active manager.
pub fn needs_manager(status: &Status) -> bool {
    has_no_cluster(status) || is_not_manager(status) || status.message() == LOCKED
}
