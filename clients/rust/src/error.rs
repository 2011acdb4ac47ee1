//! Errors of a client. Each reads `WHAT: WHY`, and may have a hint.

use std::{fmt, io};

use tonic::{Code, Status};
use weft_proto::convert::status::{RETRY, hint_of, is_outcome_unknown};

/// A failed call, with its cause.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An invalid value, with the flag or field that has it.
    #[error("{what}: {why}")]
    Usage { what: String, why: String },
    /// A Docker feature that Weft does not support.
    #[error("{what}: unsupported: {flag}")]
    Unsupported { what: String, flag: String, hint: Option<String> },
    #[error("{uri}: cannot reach the daemon: {why}")]
    Unreachable { uri: String, why: String, is_denied: bool },
    /// A daemon answers, but it or this client does not accept the other's certificate.
    #[error("{uri}: {why}")]
    Untrusted { uri: String, why: String, hint: &'static str },
    /// The daemon or the cluster rejected the request.
    #[error("{what}: {why}")]
    Refused { what: String, why: String, hint: Option<String> },
    /// An I/O error on the terminal, a pipe or a file.
    #[error("{what}")]
    Io { what: String, source: io::Error },
}

impl Error {
    /// Creates an error for an invalid value of a flag or argument.
    pub fn usage(what: impl Into<String>, why: impl fmt::Display) -> Self {
        Self::Usage { what: what.into(), why: why.to_string() }
    }

    pub fn refused(what: impl Into<String>, why: impl fmt::Display) -> Self {
        Self::Refused { what: what.into(), why: why.to_string(), hint: None }
    }

    /// Creates an error for a daemon that is not there.
    pub fn unreachable(uri: &str, why: impl fmt::Display) -> Self {
        Self::Unreachable { uri: uri.to_owned(), why: why.to_string(), is_denied: false }
    }

    /// Creates an error for an unsupported flag, mode or command.
    pub fn unsupported(what: impl Into<String>, flag: impl Into<String>) -> Self {
        Self::Unsupported { what: what.into(), flag: flag.into(), hint: None }
    }

    #[must_use]
    pub fn or_hint(self, advice: impl Into<String>) -> Self {
        match self {
            Self::Refused { what, why, hint: None } => {
                Self::Refused { what, why, hint: Some(advice.into()) }
            }
            Self::Unsupported { what, flag, hint: None } => {
                Self::Unsupported { what, flag, hint: Some(advice.into()) }
            }
            other => other,
        }
    }

    #[must_use]
    pub fn with_hint(self, advice: String) -> Self {
        match self {
            Self::Refused { what, why, .. } => Self::Refused { what, why, hint: Some(advice) },
            other => other,
        }
    }

    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Refused { hint, .. } | Self::Unsupported { hint, .. } => hint.clone(),
            Self::Untrusted { hint, .. } => Some((*hint).to_owned()),
            Self::Unreachable { uri, .. } if uri.starts_with("tcp://") => Some(
                "check that the daemon runs there, that it is in a cluster, and that its port is open".into(),
            ),
            Self::Unreachable { uri, .. } if uri.starts_with("ssh://") => {
                let login = uri.split('/').nth(2).unwrap_or_default();
                Some(format!("this must work: ssh ssh://{login} weft info"))
            }
            Self::Unreachable { is_denied: true, .. } => {
                Some("the daemon only accepts connections from root: use sudo".into())
            }
            Self::Unreachable { .. } => Some(
                "start it with `weft daemon`, or select another one with -H or WEFT_HOST".into(),
            ),
            Self::Usage { .. } | Self::Io { .. } => None,
        }
    }
}

/// Converts a gRPC status into an error for the attempted command.
pub fn refusal(what: &str, status: &Status) -> Error {
    // Weft's own errors with this code have a hint; this one is gRPC's limit for a message.
    if status.code() == Code::OutOfRange && hint_of(status).is_none() {
        return Error::refused(what, "the request is larger than 4 MiB")
            .or_hint("store large texts one by one: weft config create NAME FILE");
    }
    let message = status.message().trim();
    let why = if message.is_empty() { status.code().description() } else { message };
    Error::Refused {
        what: what.to_owned(),
        why: why.to_owned(),
        hint: advice(status).or_else(|| default_hint(status.code()).map(str::to_owned)),
    }
}

/// Returns the hint for the user; the server's advice about request IDs is for programs.
fn advice(status: &Status) -> Option<String> {
    match hint_of(status).filter(|hint| !hint.trim().is_empty()) {
        Some(hint) if hint == RETRY && is_outcome_unknown(status) => {
            Some("the change may have been applied: check before you retry".to_owned())
        }
        Some(hint) if hint == RETRY => Some("run `weft doctor` to find the cause".to_owned()),
        hint => hint,
    }
}

fn default_hint(code: Code) -> Option<&'static str> {
    match code {
        Code::Unavailable => Some("`weft info` lists the managers known to this node"),
        Code::Aborted => Some("the object was changed in the meantime: check it and retry"),
        Code::Unauthenticated | Code::PermissionDenied => {
            Some("create a client certificate on a manager: weft cluster client-cert NAME")
        }
        // Other codes have no default hint.
        _ => None,
    }
}

/// The system's error message without "(os error N)".
pub(crate) fn short_message(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or(&text).to_lowercase()
}
