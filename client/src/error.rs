//! Errors of the command line. Each is printed as a line `error: WHAT: WHY`, optionally followed by
//! a line `hint: NEXT COMMAND`, and has a stable exit code for scripts.

use std::{fmt, io};

use tonic::{Code, Status};
use weft_proto::convert::status::{RETRY, is_outcome_unknown};

use crate::output::{
    escape::{one_line, shown},
    secrets::without_credentials,
};

/// Exit code of a command that failed or was rejected.
pub const EXIT_REFUSED: u8 = 1;
/// Exit code for invalid arguments.
pub const EXIT_USAGE: u8 = 2;
/// Exit code if the daemon is unreachable or a Docker flag is not supported.
pub const EXIT_DAEMON: u8 = 125;

/// Metadata key of the server's hint, in UTF-8.
const HINT_KEY: &str = "weft-hint-bin";

/// An error of a command.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// An invalid value on the command line.
    #[error("{what}: {why}")]
    Usage { what: String, why: String },
    /// A Docker feature that Weft does not support.
    #[error("{what}: unsupported: {flag}")]
    Unsupported { what: String, flag: String, hint: Option<String> },
    /// The daemon cannot be reached.
    #[error("{uri}: cannot reach the daemon: {why}")]
    Unreachable { uri: String, why: String },
    /// A daemon answers, but it or this client does not accept the other's certificate.
    #[error("{uri}: {why}")]
    Untrusted { uri: String, why: String, hint: &'static str },
    /// The daemon or the cluster rejected the request.
    #[error("{what}: {why}")]
    Refused { what: String, why: String, hint: Option<String> },
    /// The user's command exited with this code; nothing is printed.
    #[error("exit code {0}")]
    Exit(u8),
    /// Some of several objects failed; the errors have been printed.
    #[error("some objects failed")]
    Reported,
    /// An I/O error on the terminal, a pipe or a file.
    #[error("{what}")]
    Io { what: String, source: io::Error },
}

impl CliError {
    /// Creates an error for an invalid value of a flag or argument.
    pub fn usage(what: impl Into<String>, why: impl fmt::Display) -> Self {
        Self::Usage { what: what.into(), why: why.to_string() }
    }

    /// Creates an error detected by the client.
    pub fn refused(what: impl Into<String>, why: impl fmt::Display) -> Self {
        Self::Refused { what: what.into(), why: why.to_string(), hint: None }
    }

    /// Creates an error for an unsupported flag, mode or command.
    pub fn unsupported(what: impl Into<String>, flag: impl Into<String>) -> Self {
        Self::Unsupported { what: what.into(), flag: flag.into(), hint: None }
    }

    /// Adds a hint, unless there is one.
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

    /// Replaces the hint.
    #[must_use]
    pub fn with_hint(self, advice: String) -> Self {
        match self {
            Self::Refused { what, why, .. } => Self::Refused { what, why, hint: Some(advice) },
            other => other,
        }
    }

    /// Returns whether the reader of the output has closed it.
    pub fn is_closed_output(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::BrokenPipe)
    }

    /// Returns the exit code.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Usage { .. } => EXIT_USAGE,
            Self::Unsupported { .. } | Self::Unreachable { .. } | Self::Untrusted { .. } => {
                EXIT_DAEMON
            }
            Self::Refused { .. } | Self::Reported | Self::Io { .. } => EXIT_REFUSED,
            Self::Exit(code) => *code,
        }
    }

    /// Returns the hint, if there is one.
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Refused { hint, .. } | Self::Unsupported { hint, .. } => hint.clone(),
            Self::Untrusted { hint, .. } => Some((*hint).to_owned()),
            Self::Unreachable { uri, .. } if uri.starts_with("tcp://") => Some(
                "check that the daemon runs there, that it is in a cluster, and that its port is open".into(),
            ),
            Self::Unreachable { why, .. } if why.contains("permission denied") => {
                Some("the daemon only accepts connections from root: use sudo".into())
            }
            Self::Unreachable { .. } => Some(
                "start it with `weft daemon`, or select another one with -H or WEFT_HOST".into(),
            ),
            Self::Usage { .. } | Self::Exit(_) | Self::Reported | Self::Io { .. } => None,
        }
    }

    /// Prints the error and its hint, each on one line with control characters escaped.
    pub fn report(&self, err: &mut dyn io::Write) {
        let text = match self {
            Self::Exit(_) | Self::Reported => return,
            Self::Io { what, source } => format!("{what}: {source}"),
            other => other.to_string(),
        };
        // A closed standard error cannot be reported.
        let _ = writeln!(err, "error: {}", one_line(&without_credentials(&text)));
        if let Some(hint) = self.hint() {
            let _ = writeln!(err, "hint: {}", one_line(&without_credentials(&hint)));
        }
    }
}

impl From<io::Error> for CliError {
    fn from(source: io::Error) -> Self {
        Self::Io { what: "output".into(), source }
    }
}

/// Converts a gRPC status into an error for the attempted command.
pub fn refusal(what: &str, status: &Status) -> CliError {
    // Weft's own errors with this code have a hint; this one is gRPC's limit for a message.
    if status.code() == Code::OutOfRange && hint_of(status).is_none() {
        return CliError::refused(what, "the request is larger than 4 MiB")
            .or_hint("store large texts one by one: weft config create NAME FILE");
    }
    let message = status.message().trim();
    let why = if message.is_empty() { status.code().description() } else { message };
    CliError::Refused {
        what: what.to_owned(),
        why: why.to_owned(),
        hint: advice(status).or_else(|| default_hint(status.code()).map(str::to_owned)),
    }
}

/// Returns the hint for the user; the server's advice about request IDs is for programs.
fn advice(status: &Status) -> Option<String> {
    match hint_of(status) {
        Some(hint) if hint == RETRY && is_outcome_unknown(status) => {
            Some("the change may have been applied: check before you retry".to_owned())
        }
        Some(hint) if hint == RETRY => Some("run `weft doctor` to find the cause".to_owned()),
        hint => hint,
    }
}

/// Returns the server's hint, if there is one.
pub fn hint_of(status: &Status) -> Option<String> {
    let bytes = status.metadata().get_bin(HINT_KEY)?.to_bytes().ok()?;
    let text = String::from_utf8_lossy(&bytes).into_owned();
    (!text.trim().is_empty()).then_some(text)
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

/// Formats "COMMAND NAME" for an error, with the name escaped.
pub fn what(command: &str, name: &str) -> String {
    format!("{command} {}", shown(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::metadata::{MetadataMap, MetadataValue};

    fn reported(error: &CliError) -> String {
        let mut out = Vec::new();
        error.report(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn error_and_hint_are_one_line_each() {
        let mut metadata = MetadataMap::new();
        metadata.insert_bin(HINT_KEY, MetadataValue::from_bytes(b"weft service rm web"));
        let status = Status::with_metadata(
            Code::FailedPrecondition,
            "used by service\nweb \u{1b}[31m",
            metadata,
        );
        let error = refusal("network rm blue", &status);
        assert_eq!(
            reported(&error),
            "error: network rm blue: used by service\\nweb \\u{1b}[31m\nhint: weft service rm web\n"
        );
        assert_eq!(error.exit_code(), EXIT_REFUSED);
    }

    #[test]
    fn exit_codes() {
        assert_eq!(CliError::usage("--replicas", "no").exit_code(), 2);
        assert_eq!(CliError::unsupported("service create", "--secret").exit_code(), 125);
        let gone = CliError::Unreachable { uri: "unix:///x".into(), why: "no such file".into() };
        assert_eq!(gone.exit_code(), 125);
        assert!(reported(&gone).contains("hint: start it with `weft daemon`"));
        let closed =
            CliError::Unreachable { uri: "unix:///x".into(), why: "permission denied".into() };
        assert!(
            reported(&closed)
                .contains("hint: the daemon only accepts connections from root: use sudo")
        );
        assert_eq!(CliError::Exit(42).exit_code(), 42);
        assert_eq!(reported(&CliError::Exit(42)), "");
    }

    #[test]
    fn empty_message_uses_the_code_description() {
        assert_eq!(
            refusal("node ls", &Status::new(Code::NotFound, "")).to_string(),
            "node ls: Some requested entity was not found"
        );
    }
}
