//! Commands in a running container, with one stream in each direction.
//!
//! The stream of responses owns the session: when the caller disconnects, the stream is dropped and
//! the command killed. Both directions have back-pressure: a slow caller blocks the command's
//! output, and a slow command blocks the caller's input.

mod input;
mod output;

use std::{path::PathBuf, pin::Pin, time::Duration};

use futures::{Stream, StreamExt as _};
use tokio::{
    net::unix::pipe,
    sync::{OwnedSemaphorePermit, mpsc},
    task::JoinSet,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};
use weft_proto::{
    convert::{details::with_reason, reason::Reason},
    v1::{
        ExecRequest, ExecResponse,
        exec_request::{self, Start},
        exec_response::Response,
    },
};
use weft_worker_runtime::{
    EXIT_NOT_STARTED, Error, ExecConfig, ExecIo, ExecSession, Terminal, WindowSize, without_value,
};

use self::{
    input::{Input, Sink},
    output::Source,
};
use super::{RetryCache, refusal};

const ANSWER_QUEUE: usize = 8;
const SIGNAL_QUEUE: usize = 8;
/// How long a caller may take to send the command.
const START_DEADLINE: Duration = Duration::from_secs(10);
/// Default size of a terminal (the VT100's).
const DEFAULT_SIZE: WindowSize = WindowSize { rows: 24, columns: 80 };

pub(super) type Answers = Pin<Box<dyn Stream<Item = Answer> + Send>>;
type Answer = Result<ExecResponse, Status>;

fn answer(response: Response) -> Answer {
    Ok(ExecResponse { response: Some(response) })
}

pub(super) async fn first(requests: &mut Streaming<ExecRequest>) -> Result<Start, Status> {
    let message =
        tokio::time::timeout(START_DEADLINE, requests.message()).await.map_err(|_| {
            let seconds = START_DEADLINE.as_secs();
            Status::deadline_exceeded(format!("no command received within {seconds} s"))
        })??;
    match message.and_then(|message| message.request) {
        Some(exec_request::Request::Start(start)) => Ok(start),
        Some(_) | None => Err(Status::invalid_argument("the first message must start a command")),
    }
}

/// Starts a command, unless an earlier call with the same request ID has: that call gets the
/// output.
pub(super) async fn once(
    retries: &RetryCache,
    start: &Start,
    run: impl Future<Output = Result<Answers, Status>>,
) -> Result<Answers, Status> {
    let mut started = None;
    let start_it = async {
        started = Some(run.await?);
        Ok(())
    };
    retries.once(&start.request_id, start, start_it).await?;
    match started {
        Some(answers) => Ok(answers),
        None if start.detach => Ok(only_started()),
        None => {
            let text = "an earlier call with this request ID has already started the command";
            Err(with_reason(Status::already_exists(text), Reason::RequestIdReused))
        }
    }
}

pub(super) fn config(start: &Start) -> Result<ExecConfig, Status> {
    let refuse = |why: String| Err(Status::invalid_argument(why));
    if start.args.first().is_none_or(String::is_empty) {
        return refuse("no command specified".to_owned());
    }
    if !start.workdir.is_empty() && !start.workdir.starts_with('/') {
        return refuse(format!("working directory {:?} is not absolute", start.workdir));
    }
    let mut words = start.args.iter().chain(&start.env).chain([&start.workdir, &start.user]);
    if let Some(word) = words.find(|word| word.contains('\0')) {
        return refuse(format!("{:?} contains a NUL byte", without_value(word)));
    }
    if let Some(entry) = start.env.iter().find(|entry| entry.find('=').is_none_or(|at| at == 0)) {
        return refuse(format!("environment entry {:?} is not KEY=VALUE", without_value(entry)));
    }
    let terminal = match start.tty {
        true => Terminal::Yes(start.size.as_ref().map_or(DEFAULT_SIZE, window)),
        false => Terminal::No,
    };
    let cwd = Some(&start.workdir).filter(|dir| !dir.is_empty()).map(PathBuf::from);
    Ok(ExecConfig {
        args: start.args.clone(),
        env: start.env.clone(),
        cwd,
        terminal,
        stdin: start.stdin,
        user: start.user.clone(),
        privileged: false,
        supervised: false,
    })
}

pub(super) fn window(size: &exec_request::WindowSize) -> WindowSize {
    // Clamped to the maximum of the kernel.
    let cut = |n: u32| u16::try_from(n).unwrap_or(u16::MAX);
    WindowSize { rows: cut(size.rows), columns: cut(size.columns) }
}

/// Reports a command that could not be executed as a shell would, with an exit code. Other errors
/// are returned.
pub(super) fn not_started(error: Error) -> Result<Answers, Status> {
    match error.exit_code() {
        EXIT_NOT_STARTED => Err(refusal::status(error)),
        code => {
            let why = format!("{error}\n").into_bytes();
            let last = [answer(Response::Stderr(why)), answer(Response::ExitCode(code))];
            Ok(futures::stream::iter(last).boxed())
        }
    }
}

/// Returns the only response to the caller of a detached command.
pub(super) fn only_started() -> Answers {
    futures::stream::iter([answer(Response::Started(true))]).boxed()
}

/// Runs a detached command, discarding its output.
pub(super) fn detached(
    mut session: ExecSession,
    permit: OwnedSemaphorePermit,
) -> Result<impl Future<Output = ()> + Send + use<>, Status> {
    let (sources, sink) = take_io(&mut session)?;
    drop(sink);
    Ok(async move {
        let _permit = permit;
        let mut reading = JoinSet::new();
        for (source, _) in sources {
            reading.spawn(source.discard());
        }
        if let Err(error) = session.wait().await {
            tracing::warn!(%error, "lost a detached command");
        }
    })
}

/// Runs a command for a connected caller.
pub(super) fn attached(
    mut session: ExecSession,
    requests: Streaming<ExecRequest>,
    start: &Start,
    permit: OwnedSemaphorePermit,
) -> Result<Answers, Status> {
    let (sources, sink) = take_io(&mut session)?;
    let pty = if let Sink::Terminal(pty) = &sink { Some(pty.clone()) } else { None };
    let (answers, receiver) = mpsc::channel(ANSWER_QUEUE);
    let (signals, wanted) = mpsc::channel(SIGNAL_QUEUE);
    let sink = if start.stdin { sink } else { Sink::None };
    let input = Input { requests, sink, pty, signals };
    let mut running = JoinSet::new();
    running.spawn(async move {
        let _permit = permit;
        drive(session, sources, input, wanted, answers).await;
    });
    let answers = ReceiverStream::new(receiver);
    // The stream owns the set, which ends the session when dropped.
    Ok(answers
        .map(move |answer| {
            let _session = &running;
            answer
        })
        .boxed())
}

/// Runs the session from the start to the exit code or the caller's error.
async fn drive(
    mut session: ExecSession,
    sources: Vec<(Source, output::Kind)>,
    input: Input,
    mut signals: mpsc::Receiver<i32>,
    answers: mpsc::Sender<Answer>,
) {
    if answers.send(answer(Response::Started(true))).await.is_err() {
        return;
    }
    let ended = CancellationToken::new();
    let output = futures::future::join_all(
        sources.into_iter().map(|(source, kind)| source.pump(kind, &ended, &answers)),
    );
    let life = async {
        let code = loop {
            tokio::select! {
                code = session.wait() => break code,
                Some(signal) = signals.recv() => session.kill(signal).await,
            }
        };
        ended.cancel();
        code
    };
    let whole = async { tokio::join!(life, output).0 };
    let last = tokio::select! {
        code = whole => match code {
            Ok(code) => answer(Response::ExitCode(code)),
            Err(error) => Err(refusal::status(error)),
        },
        refused = input.feed() => Err(refused),
    };
    // After an invalid request, kills the command before responding to the caller, who may be slow.
    drop(session);
    // Fails if the caller has disconnected.
    let _ = answers.send(last).await;
}

/// Highest signal number of Linux (SIGRTMAX).
const SIGNAL_MAX: u32 = 64;

pub(super) fn signal(number: u32) -> Result<i32, Status> {
    match i32::try_from(number) {
        Ok(known) if (1..=SIGNAL_MAX).contains(&number) => Ok(known),
        Ok(_) | Err(_) => {
            let text = format!("invalid signal {number}: must be from 1 to {SIGNAL_MAX}");
            Err(Status::invalid_argument(text))
        }
    }
}

/// Takes the streams out of the session, which stays usable to wait for the end.
fn take_io(session: &mut ExecSession) -> Result<(Vec<(Source, output::Kind)>, Sink), Status> {
    let pipe =
        || pipe::pipe().map_err(|error| Status::internal(format!("cannot create a pipe: {error}")));
    let ((stdin, stdout), (_, stderr)) = (pipe()?, pipe()?);
    Ok(match std::mem::replace(&mut session.io, ExecIo::Pipes { stdin, stdout, stderr }) {
        ExecIo::Terminal(pty) => {
            (vec![(Source::Terminal(pty.clone()), Response::Stdout)], Sink::Terminal(pty))
        }
        ExecIo::Pipes { stdin, stdout, stderr } => (
            vec![
                (Source::Pipe(stdout), Response::Stdout),
                (Source::Pipe(stderr), Response::Stderr),
            ],
            Sink::Pipe(stdin),
        ),
    })
}

#[cfg(test)]
mod tests;
