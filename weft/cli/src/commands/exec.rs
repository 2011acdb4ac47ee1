//! `weft exec`: runs a command in a container with the local terminal, streams and signals.

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use weft_client::{Client, request_id};
use weft_docker_types::text::escape::what;
use weft_proto::v1::{
    ExecRequest, ExecResponse,
    exec_request::{Request, Start},
    exec_response::Response,
};

use super::{
    Context,
    input::{self, Event, SignalEvent, Signals},
    reach::{Side, reach},
    terminal::{self, Raw},
};
use crate::{
    args::container::ExecArgs,
    error::{CliError, EXIT_DAEMON, Result},
};

/// Maximum number of queued messages to the daemon. Limits how far standard input can run ahead of
/// the network.
const QUEUE: usize = 16;

/// Runs the command and returns its exit code. All failures of Weft itself use exit code 125.
pub async fn exec(client: &Client, args: ExecArgs, context: &mut Context<'_>) -> Result {
    exit_with(run(client, &args, context).await, context)
}

/// Passes on the exit code of a command in a container.
pub(super) fn exit_with(result: Result<u8>, context: &mut Context<'_>) -> Result {
    match result {
        Ok(0) => Ok(()),
        Ok(code) => Err(CliError::Exit(code)),
        Err(error @ CliError::Exit(_)) => Err(error),
        // A closed pipe has an exit code of its own.
        Err(error) if error.is_closed_output() => Err(error),
        Err(error) => {
            error.report(context.err);
            Err(CliError::Exit(EXIT_DAEMON))
        }
    }
}

async fn run(client: &Client, args: &ExecArgs, context: &mut Context<'_>) -> Result<u8> {
    use std::io::IsTerminal;
    if args.tty && args.interactive && !args.detach && !std::io::stdin().is_terminal() {
        return Err(CliError::refused("exec", "the input device is not a terminal"));
    }
    let refused = |status: tonic::Status| client.refused(&what("exec", &args.container), &status);
    let size = if args.tty { terminal::size() } else { None };
    let start = Start {
        container: args.container.clone(),
        args: args.command.clone(),
        env: super::run_spec::environment(&args.env_file, &args.env)?
            .into_iter()
            .filter(|entry| entry.contains('='))
            .collect(),
        tty: args.tty,
        stdin: args.interactive && !args.detach,
        workdir: args.workdir.clone().unwrap_or_default(),
        user: args.user.clone().unwrap_or_default(),
        size,
        detach: args.detach,
        request_id: request_id(),
    };
    let open = async |side: Side| {
        let (to_daemon, requests) = mpsc::channel::<ExecRequest>(QUEUE);
        // Cannot fail: the queue is empty and its receiver is alive.
        let _ = to_daemon.send(message(Request::Start(start.clone()))).await;
        let requests = ReceiverStream::new(requests);
        let answer = match side {
            Side::Node => client.containers().exec(requests).await?,
            Side::Cluster => client.task_containers().exec(requests).await?,
        };
        Ok::<_, tonic::Status>((to_daemon, answer.into_inner()))
    };
    let (to_daemon, mut stream) = reach(client, &args.container, open).await.map_err(refused)?;
    if args.interactive && !args.detach {
        input::spawn_reader(to_daemon.clone(), None, |event| match event {
            Event::Bytes(bytes) => message(Request::Stdin(bytes)),
            Event::Closed => message(Request::StdinClosed(true)),
        });
    }
    let raw = if args.tty && args.interactive && !args.detach { Some(Raw::enter()?) } else { None };
    let mut signals = Signals::terminating(args.tty)?;
    loop {
        tokio::select! {
            received = stream.message() => match received.map_err(refused)? {
                Some(answer) => if let Some(code) = show(answer, args.detach, context)? {
                    drop(raw);
                    return Ok(code);
                },
                None => {
                    drop(raw);
                    return Err(CliError::refused(
                        what("exec", &args.container), "the daemon ended the session"));
                }
            },
            event = signals.next() => {
                let request = match event {
                    SignalEvent::Resized(size) => Request::Resize(size),
                    SignalEvent::Signal(number) => Request::Signal(number),
                };
                // If the session has ended, the other branch handles it.
                let _ = to_daemon.send(message(request)).await;
            }
        }
    }
}

fn message(request: Request) -> ExecRequest {
    ExecRequest { request: Some(request) }
}

/// Prints a message; returns the exit code if it was the last one.
fn show(answer: ExecResponse, detach: bool, context: &mut Context<'_>) -> Result<Option<u8>> {
    match answer.response {
        Some(Response::Stdout(bytes)) => {
            context.out.write_all(&bytes)?;
            context.out.flush()?;
        }
        Some(Response::Stderr(bytes)) => {
            context.err.write_all(&bytes)?;
            context.err.flush()?;
        }
        // Exit codes are a single byte.
        Some(Response::ExitCode(code)) => return Ok(Some(u8::try_from(code).unwrap_or(u8::MAX))),
        Some(Response::Started(_)) if detach => return Ok(Some(0)),
        Some(Response::Started(_)) | None => {}
    }
    Ok(None)
}
