//! Errors of the command line. Each is printed as a line `error: WHAT: WHY`, optionally followed by
//! a line `hint: NEXT COMMAND`, and has a stable exit code for scripts.

use std::{fmt, io};

use weft_client::Error;
use weft_docker_types::{filter::FilterError, text::escape::one_line};

use crate::redact::without_credentials;

/// Exit code of a command that failed or was rejected.
pub const EXIT_REFUSED: u8 = 1;
/// Exit code for invalid arguments.
pub const EXIT_USAGE: u8 = 2;
/// Exit code if the daemon is unreachable or a Docker flag is not supported.
pub const EXIT_DAEMON: u8 = 125;

pub type Result<T = (), E = CliError> = std::result::Result<T, E>;

/// How a command fails.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    #[error(transparent)]
    Failed(#[from] Error),
    /// The user's command exited with this code; nothing is printed.
    #[error("exit code {0}")]
    Exit(u8),
    /// Some of several objects failed; the errors have been printed.
    #[error("some objects failed")]
    Reported,
}

impl From<weft_compose::Diagnostic> for CliError {
    fn from(error: weft_compose::Diagnostic) -> Self {
        Error::Refused { what: error.location(), why: error.message, hint: error.hint }.into()
    }
}

impl CliError {
    /// Creates an error for an invalid value of a flag or argument.
    pub fn usage(what: impl Into<String>, why: impl fmt::Display) -> Self {
        Error::usage(what, why).into()
    }

    /// Creates an error detected by the client.
    pub fn refused(what: impl Into<String>, why: impl fmt::Display) -> Self {
        Error::refused(what, why).into()
    }

    /// Creates an error for an unsupported flag, mode or command.
    pub fn unsupported(what: impl Into<String>, flag: impl Into<String>) -> Self {
        Error::unsupported(what, flag).into()
    }

    /// Creates an error of the terminal, a pipe or a file.
    pub fn io(what: impl fmt::Display, source: io::Error) -> Self {
        Error::Io { what: what.to_string(), source }.into()
    }

    /// Adds a hint, unless there is one.
    #[must_use]
    pub fn or_hint(self, advice: impl Into<String>) -> Self {
        match self {
            Self::Failed(error) => error.or_hint(advice).into(),
            Self::Exit(_) | Self::Reported => self,
        }
    }

    /// Returns whether the reader of the output has closed it.
    pub fn is_closed_output(&self) -> bool {
        matches!(self, Self::Failed(Error::Io { source, .. }) if source.kind() == io::ErrorKind::BrokenPipe)
    }

    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Failed(Error::Usage { .. }) => EXIT_USAGE,
            Self::Failed(
                Error::Unsupported { .. } | Error::Unreachable { .. } | Error::Untrusted { .. },
            ) => EXIT_DAEMON,
            Self::Failed(Error::Refused { .. } | Error::Io { .. }) | Self::Reported => EXIT_REFUSED,
            Self::Exit(code) => *code,
        }
    }

    /// Prints the error and its hint, each on one line with control characters escaped.
    pub fn report(&self, err: &mut dyn io::Write) {
        let Self::Failed(error) = self else { return };
        let text = match error {
            Error::Io { what, source } => format!("{what}: {source}"),
            other => other.to_string(),
        };
        // A closed standard error cannot be reported.
        let _ = writeln!(err, "error: {}", one_line(&without_credentials(&text)));
        if let Some(hint) = error.hint() {
            let _ = writeln!(err, "hint: {}", one_line(&without_credentials(&hint)));
        }
    }
}

impl From<io::Error> for CliError {
    fn from(source: io::Error) -> Self {
        Self::io("output", source)
    }
}

impl From<FilterError> for CliError {
    fn from(FilterError { what, why }: FilterError) -> Self {
        Self::usage(what, why)
    }
}

#[cfg(test)]
mod tests {
    use tonic::{Code, Status};
    use weft_client::refusal;
    use weft_proto::convert::status::hinted;

    use super::*;

    fn reported(error: &CliError) -> String {
        let mut out = Vec::new();
        error.report(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn error_and_hint_are_one_line_each() {
        let message = "used by service\nweb \u{1b}[31m";
        let status = hinted(Code::FailedPrecondition, message, Some("weft service rm web"));
        let error = refusal("network rm blue", &status).into();
        assert_eq!(
            reported(&error),
            "error: network rm blue: used by service\\nweb \\u{1b}[31m\nhint: weft service rm web\n"
        );
        assert_eq!(error.exit_code(), EXIT_REFUSED);
    }

    #[test]
    fn exit_codes() {
        assert_eq!(CliError::usage("--replicas", "no").exit_code(), 2);
        assert_eq!(
            CliError::from(FilterError { what: "a".into(), why: "b".into() }).exit_code(),
            2
        );
        assert_eq!(CliError::unsupported("service create", "--secret").exit_code(), 125);
        let gone = CliError::from(Error::unreachable("unix:///x", "no such file"));
        assert_eq!(gone.exit_code(), 125);
        assert!(reported(&gone).contains("hint: start it with `weft daemon`"));
        let closed = CliError::from(Error::Unreachable {
            uri: "unix:///x".into(),
            why: "permission denied".into(),
            is_denied: true,
        });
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
