//! Errors and exit codes of `weft daemon`.

use std::io;

use weft_client::error::CliError;
use weft_daemon::Failure;

/// Environment variable with the exit code for bad settings. The systemd unit sets it to a code
/// after which it does not restart the daemon; scripts get 1 for every failure.
const SETTINGS_EXIT: &str = "WEFT_SETTINGS_EXIT_CODE";

/// Converts a failure of the daemon.
pub fn error(failure: &Failure) -> CliError {
    let (error, code) = match failure {
        Failure::Settings(error) => (error, std::env::var(SETTINGS_EXIT).ok()),
        Failure::Other(error) => (error, None),
    };
    // The alternate format includes the causes, on one line.
    let refused = CliError::refused("daemon", format!("{error:#}"));
    let refused = match weft_daemon::hint(error) {
        Some(hint) => refused.or_hint(hint),
        None => refused,
    };
    let Some(code) = code.and_then(|code| code.parse().ok()) else { return refused };
    refused.report(&mut io::stderr().lock());
    CliError::Exit(code)
}
