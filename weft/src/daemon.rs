//! `weft daemon`: its flags, errors and exit codes.

use std::{io, time::Duration};

use clap::FromArgMatches as _;
use tokio::runtime::Builder;
use weft_cli::{args::Cli, error::CliError, process::runtime};
use weft_daemon::{Failure, args::DaemonArgs};

/// Environment variable with the exit code for bad settings. The systemd unit sets it to a code
/// after which it does not restart the daemon; scripts get 1 for every failure.
const SETTINGS_EXIT: &str = "WEFT_SETTINGS_EXIT_CODE";

/// Time for blocking calls to return when the daemon stops. One on a hung share never does.
const BLOCKED_CALLS: Duration = Duration::from_secs(5);

/// Runs the daemon until it is stopped.
pub fn run(cli: &Cli) -> Result<(), CliError> {
    let args = args(cli).ok_or_else(|| CliError::usage("daemon", "invalid flags"))?;
    weft_memory::return_freed();
    let runtime = runtime(Builder::new_multi_thread().thread_keep_alive(weft_memory::IDLE_THREAD))?;
    let ended = runtime.block_on(weft_daemon::run(args));
    runtime.shutdown_timeout(BLOCKED_CALLS);
    ended.map_err(|failure| error(&failure))
}

/// Returns the flags of the daemon; `None` for another command.
pub fn args(cli: &Cli) -> Option<DaemonArgs> {
    DaemonArgs::from_arg_matches(cli.matches.subcommand_matches("daemon")?).ok()
}

fn error(failure: &Failure) -> CliError {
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
