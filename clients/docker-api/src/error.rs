//! Errors with Docker's status codes.

use http::StatusCode;
use tonic::{Code, Status};
use weft_docker_types::filter::FilterError;
use weft_proto::convert::{
    details::reason_of,
    reason::Reason,
    status::{RETRY, has_no_cluster, hint_of, is_not_manager},
};

use crate::words;

pub type Result<T> = std::result::Result<T, Error>;

#[derive(Debug)]
pub struct Error {
    pub status: StatusCode,
    pub message: String,
    /// Whether the state of an object forbids the request.
    is_precondition: bool,
}

impl Error {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), is_precondition: false }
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

    /// Puts Docker's words before the message.
    pub fn begin_with(self, words: &str) -> Self {
        let separator = if words.ends_with('.') { " " } else { ": " };
        Self { message: format!("{words}{separator}{}", self.message), ..self }
    }

    /// Returns whether the state of an object forbids the request.
    pub fn is_precondition(&self) -> bool {
        self.is_precondition
    }

    /// Returns the error for an object of the swarm, where only a name that is taken is a conflict.
    pub fn in_swarm(self) -> Self {
        if self.is_precondition { Self { status: StatusCode::BAD_REQUEST, ..self } } else { self }
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        let message = message(&status);
        let code = match status.code() {
            _ if needs_manager(&status) => StatusCode::SERVICE_UNAVAILABLE,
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
        let is_precondition = status.code() == Code::FailedPrecondition && !needs_manager(&status);
        let error = Self { is_precondition, ..Self::new(code, message) };
        match words::of(&status) {
            Some(words) => error.begin_with(&words),
            None => error,
        }
    }
}

impl From<weft_client::Error> for Error {
    fn from(error: weft_client::Error) -> Self {
        match error {
            weft_client::Error::Unreachable { .. } => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
            }
            _ => Self::invalid(error.to_string()),
        }
    }
}

impl From<FilterError> for Error {
    fn from(error: FilterError) -> Self {
        Self::invalid(error.to_string())
    }
}

/// Returns Weft's own message, with its hint.
pub fn message(status: &Status) -> String {
    match hint_of(status).filter(|hint| hint != RETRY) {
        Some(hint) => format!("{} (hint: {hint})", status.message()),
        None => status.message().to_owned(),
    }
}

/// Returns whether a call failed because this node is not an active manager.
pub fn needs_manager(status: &Status) -> bool {
    has_no_cluster(status) || is_not_manager(status) || reason_of(status) == Some(Reason::Locked)
}
