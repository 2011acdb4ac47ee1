//! `weft lab run`: runs a command beside a new lab, and removes the lab after it.

use std::{
    ffi::OsString,
    io,
    os::unix::process::ExitStatusExt as _,
    process::{Command, ExitStatus},
};

use nix::{
    libc::SI_KERNEL,
    sys::{
        signal::{SigSet, Signal, kill},
        signalfd::SignalFd,
    },
    unistd::Pid,
};
use weft_cli::error::{CliError, Result};
use weft_lab::Started;

use super::failed;

const PASSED: [Signal; 4] = [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM];

pub(super) fn run(Started { lab, guardian, .. }: Started, argv: &[OsString]) -> Result {
    let host = lab.entry().map_err(failed)?.uri();
    let status = wait(lab.command(argv).map_err(failed)?.env("WEFT_HOST", host));
    lab.directory().remove().and_then(|()| guardian.dismiss()).map_err(failed)?;
    let status = status.map_err(|error| CliError::io("lab run", error))?;
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    match code.and_then(|code| u8::try_from(code).ok()) {
        Some(0) => Ok(()),
        code => Err(CliError::Exit(code.unwrap_or(u8::MAX))),
    }
}

/// Runs a command, and passes signals on to it.
fn wait(command: &mut Command) -> io::Result<ExitStatus> {
    let signals = SigSet::from_iter(PASSED.into_iter().chain([Signal::SIGCHLD]));
    signals.thread_block()?;
    let mut child = command.spawn()?;
    let arriving = SignalFd::new(&signals)?;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        let Some(info) = arriving.read_signal()? else { continue };
        let signal = Signal::try_from(info.ssi_signo.cast_signed())?;
        // The terminal sends its signals to the command itself.
        if signal != Signal::SIGCHLD && info.ssi_code != SI_KERNEL {
            kill(Pid::from_raw(child.id().cast_signed()), signal)?;
        }
    }
}
