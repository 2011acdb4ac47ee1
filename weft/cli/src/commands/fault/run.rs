//! `weft fault run`: adds a short fault and renews it while a command runs, so that the fault also
//! ends if this process is killed.

use std::{io, os::unix::process::ExitStatusExt as _, process::ExitStatus, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    unistd::{Pid, getpgrp, tcgetpgrp},
};
use tokio::{
    process::{Child, Command},
    signal::unix::{self, SignalKind},
    time::{Instant, sleep, timeout},
};
use tonic::Code;
use weft_client::{Client, request_id, retry};
use weft_docker_types::protobuf::duration;
use weft_model::fault::check_duration;
use weft_proto::v1;

use super::begin;
use crate::{
    args::fault::FaultRunArgs,
    commands::{
        Context,
        notices::{print_notices, warn},
    },
    error::{CliError, EXIT_DAEMON, Result},
};

/// Time for which the fault outlasts this process, and the interval at which it is renewed.
const LEASE: Duration = Duration::from_secs(10);
const RENEWAL: Duration = Duration::from_secs(2);

pub(super) async fn run(client: &Client, args: FaultRunArgs, context: &mut Context<'_>) -> Result {
    args.duration
        .map(check_duration)
        .transpose()
        .map_err(|error| CliError::usage("fault run", error))?;
    let mut signals =
        Signals::new().map_err(|source| CliError::io("cannot handle signals", source))?;
    let first = args.duration.map_or(LEASE, |limit| limit.min(LEASE));
    let begun = begin(client, "fault run", args.fault, Some(first), context).await;
    // A script must be able to tell this from a failure of its command.
    let id = begun.map(|fault| fault.id).map_err(|error| {
        error.report(context.err);
        CliError::Exit(EXIT_DAEMON)
    })?;
    let until = args.duration.map(|limit| Instant::now() + limit);
    let (program, arguments) = args.command.split_first().expect("clap requires a command");
    let ended = async {
        let mut child = Command::new(program).args(arguments).env("WEFT_FAULT", &id).spawn()?;
        tokio::select! {
            status = signals.wait_for(&mut child) => return status,
            () = renew(client, &id, until, context) => {}
        }
        signals.wait_for(&mut child).await
    };
    let ended = ended.await;
    let request =
        v1::RemoveFaultRequest { fault: id.clone(), all: false, request_id: request_id() };
    let is_due = until.is_some_and(|until| until <= Instant::now() + RENEWAL);
    let removed = retry!(client, faults.remove(request)).await;
    let was_cut_short = !is_due && removed.as_ref().is_err_and(|it| it.code() == Code::NotFound);
    match removed {
        Ok(answer) => print_notices(&answer.warnings, context)?,
        Err(status) if status.code() == Code::NotFound => {}
        Err(status) => warn(&format!("{id} ends within {LEASE:?}: {}", status.message()), context)?,
    }
    let code = match ended {
        Ok(status) => status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0)) as u8,
        Err(source) => {
            let code = if source.kind() == io::ErrorKind::NotFound { 127 } else { 126 };
            CliError::io(program.display(), source).report(context.err);
            code
        }
    };
    match code {
        0 if was_cut_short => {
            let why = format!("the command has succeeded, but {id} did not last until its end");
            CliError::refused("fault run", why).report(context.err);
            Err(CliError::Exit(EXIT_DAEMON))
        }
        0 => Ok(()),
        code => Err(CliError::Exit(code)),
    }
}

/// Renews a fault until it has its last end. Warns if it ends earlier.
async fn renew(client: &Client, id: &str, until: Option<Instant>, context: &mut Context<'_>) {
    let mut ends = Instant::now() + LEASE;
    while until.is_none_or(|until| ends < until) {
        sleep(RENEWAL).await;
        let now = Instant::now();
        let span = until.map_or(LEASE, |until| LEASE.min(until - now));
        let (fault, duration) = (id.to_owned(), Some(duration(span)));
        let request = v1::RenewFaultRequest { fault, duration, request_id: request_id() };
        match timeout(RENEWAL, client.faults().renew(request)).await {
            Ok(Ok(_)) => ends = now + span,
            Ok(Err(status)) if status.code() != Code::NotFound && now < ends => {}
            Err(_) if now < ends => {}
            Ok(Err(_)) | Err(_) => {
                let _ = warn(&format!("{id} has ended before the command"), context);
                return;
            }
        }
    }
}

/// The signals that end the command instead of this process.
struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
    hangup: unix::Signal,
}

impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            interrupt: unix::signal(SignalKind::interrupt())?,
            terminate: unix::signal(SignalKind::terminate())?,
            hangup: unix::signal(SignalKind::hangup())?,
        })
    }

    async fn wait_for(&mut self, child: &mut Child) -> io::Result<ExitStatus> {
        loop {
            let signal = tokio::select! {
                status = child.wait() => return status,
                _ = self.interrupt.recv() => Signal::SIGINT,
                _ = self.terminate.recv() => Signal::SIGTERM,
                _ = self.hangup.recv() => Signal::SIGHUP,
            };
            // A terminal sends Ctrl-C to the command as well.
            let is_from_terminal =
                signal == Signal::SIGINT && tcgetpgrp(io::stderr()) == Ok(getpgrp());
            if let Some(pid) = child.id().filter(|_| !is_from_terminal) {
                let _ = kill(Pid::from_raw(pid.cast_signed()), signal);
            }
        }
    }
}
