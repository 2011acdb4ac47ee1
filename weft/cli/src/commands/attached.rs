//! Attaches the local terminal, streams and signals to a container's main process, for `run`,
//! `start -a` and `attach`.

use std::io::IsTerminal as _;

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use weft_client::Client;
use weft_docker_types::{
    detach_keys::{Escape, Keys},
    text::escape::what,
};
use weft_proto::v1::{
    self, AttachContainerRequest, AttachContainerResponse, attach_container_request::Request,
    attach_container_response::Response,
};

use super::{
    Context,
    input::{self, DetachKeys, Event, Signals},
    reach::of_own,
    terminal::{self, Raw},
};
use crate::error::{CliError, Result};

/// Maximum number of queued messages to the daemon. Limits how far standard input can run ahead of
/// the network.
const QUEUE: usize = 16;

/// Streams and events forwarded between the user and the process.
#[derive(Debug, Clone)]
pub struct Streams {
    /// Forward standard input.
    pub stdin: bool,
    /// The process has a terminal: stdout and stderr are one stream, and Ctrl-C is not a signal.
    pub tty: bool,
    pub signals: bool,
    pub keys: Keys,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// The process exited with this code.
    Exit(u8),
    /// The user detached; the process keeps running.
    Detached,
}

impl Ended {
    /// Returns the exit code for the command line.
    pub fn code(self) -> u8 {
        match self {
            Self::Exit(code) => code,
            Self::Detached => 0,
        }
    }
}

/// Fails unless standard input is a terminal, which an interactive TTY session needs.
pub fn needs_terminal(command: &str) -> Result {
    if std::io::stdin().is_terminal() {
        Ok(())
    } else {
        Err(CliError::refused(command, "the input device is not a terminal"))
    }
}

/// Returns a container by name or ID, with its spec.
pub async fn find(
    client: &Client,
    command: &str,
    name: &str,
) -> Result<(v1::Container, v1::ContainerSpec)> {
    let request = v1::GetContainerRequest { container: name.to_owned() };
    let answer = of_own(client, command, name, client.containers().get(request).await).await?;
    let container = answer.into_inner().container.unwrap_or_default();
    let spec = container.run.clone().and_then(|run| run.container).unwrap_or_default();
    Ok((container, spec))
}

/// An open session. No output after its opening is lost.
pub struct Session<'a> {
    client: &'a Client,
    container: String,
    streams: Streams,
    to_daemon: mpsc::Sender<AttachContainerRequest>,
    answers: Streaming<AttachContainerResponse>,
}

/// Opens a session and waits for the daemon's confirmation.
pub async fn open<'a>(
    client: &'a Client,
    container: &str,
    streams: Streams,
) -> Result<Session<'a>> {
    let refused = |status: tonic::Status| client.refused(&what("attach", container), &status);
    let (to_daemon, requests) = mpsc::channel::<AttachContainerRequest>(QUEUE);
    let start = v1::attach_container_request::Start {
        container: container.to_owned(),
        stdin: streams.stdin,
        stdout: true,
        stderr: true,
        size: if streams.tty { terminal::size() } else { None },
    };
    // Cannot fail: the queue is empty and its receiver is alive.
    let _ = to_daemon.send(message(Request::Start(start))).await;
    let answer = client.containers().attach(ReceiverStream::new(requests)).await;
    let mut answers = answer.map_err(refused)?.into_inner();
    match answers.message().await.map_err(refused)?.and_then(|answer| answer.response) {
        Some(Response::Attached(_)) => {}
        _ => {
            let why = "the daemon did not open the session";
            return Err(CliError::refused(what("attach", container), why));
        }
    }
    let container = container.to_owned();
    Ok(Session { client, container, streams, to_daemon, answers })
}

impl Session<'_> {
    /// Forwards streams until the process exits or the user detaches.
    pub async fn forward(mut self, command: &str, context: &mut Context<'_>) -> Result<Ended> {
        let what = what(command, &self.container);
        let keys = self.streams.tty && self.streams.stdin && std::io::stdin().is_terminal();
        let (notify, mut detached) = mpsc::channel(1);
        let escape = Escape::new(self.streams.keys.clone());
        // Detach keys need a keyboard.
        let detach = keys.then_some(DetachKeys { escape, notify });
        if self.streams.stdin {
            input::spawn_reader(self.to_daemon.clone(), detach, |event| match event {
                Event::Bytes(bytes) => message(Request::Stdin(bytes)),
                Event::Closed => message(Request::StdinClosed(true)),
            });
        }
        let raw = if keys { Some(Raw::enter()?) } else { None };
        let mut signals = Signals::all(self.streams.tty, self.streams.signals)?;
        loop {
            tokio::select! {
                received = self.answers.message() => {
                    let refused = |status| self.client.refused(&what, &status);
                    match received.map_err(refused)?.and_then(|answer| answer.response) {
                        Some(Response::Stdout(bytes)) => {
                            context.out.write_all(&bytes)?;
                            context.out.flush()?;
                        }
                        Some(Response::Stderr(bytes)) => {
                            context.err.write_all(&bytes)?;
                            context.err.flush()?;
                        }
                        // Exit codes are a single byte.
                        Some(Response::ExitCode(code)) => {
                            return Ok(Ended::Exit(u8::try_from(code).unwrap_or(u8::MAX)));
                        }
                        Some(Response::Attached(_)) => {}
                        None => return Err(CliError::refused(what, "the daemon ended the session")),
                    }
                }
                Some(()) = detached.recv() => {
                    drop(raw);
                    // A closed standard error cannot be reported.
                    let _ = writeln!(context.err, "\nread escape sequence");
                    return Ok(Ended::Detached);
                }
                event = signals.next() => {
                    let request = match event {
                        input::SignalEvent::Resized(size) => Request::Resize(size),
                        input::SignalEvent::Signal(number) => Request::Signal(number),
                    };
                    // If the session has ended, the other branch handles it.
                    let _ = self.to_daemon.send(message(request)).await;
                }
            }
        }
    }
}

fn message(request: Request) -> AttachContainerRequest {
    AttachContainerRequest { request: Some(request) }
}
