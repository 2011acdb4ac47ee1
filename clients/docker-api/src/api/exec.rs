//! `/exec`. Docker creates, starts and inspects a command in three requests; gRPC has one call.

use std::time::Instant;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use weft_client::request_id;
use weft_docker_types::{
    json::{answer::Created, exec},
    report::Report,
};
use weft_proto::v1::{
    ExecRequest, ExecResponse,
    exec_request::{Request, Start, WindowSize},
    exec_response::Response,
};

use super::{attach::window_size, containers};
use crate::{
    Call, Error,
    execs::{Exec, State},
    hijack::{self, Input, QUEUE},
    reply::{self, Output, Reply},
};
/// Docker's exit code for a command that could not be started.
const NOT_STARTED: i32 = 126;

/// A started command. Dropping it records its end, whatever the reason.
struct Run {
    call: Call,
    id: String,
    exit_code: Option<i32>,
}

impl Drop for Run {
    fn drop(&mut self) {
        if let Some(exec) = self.call.connection.execs.lock().get_mut(&self.id) {
            (exec.state, exec.changed) = (State::Ended(self.exit_code), Instant::now());
        }
    }
}

type Frames = mpsc::Sender<std::result::Result<Bytes, Status>>;

impl Run {
    async fn open(
        &self,
        requests: mpsc::Receiver<ExecRequest>,
    ) -> std::result::Result<Streaming<ExecResponse>, Status> {
        let mut stub = self.call.client().containers();
        Ok(stub.exec(ReceiverStream::new(requests)).await?.into_inner())
    }

    /// Runs the command to its end, also after the client has left.
    async fn attached(
        mut self,
        requests: mpsc::Receiver<ExecRequest>,
        output: Output,
        frames: Frames,
    ) {
        let forward = async {
            let mut answers = self.open(requests).await?;
            while let Some(answer) = answers.message().await? {
                let frame = match answer.response {
                    Some(Response::Stdout(data)) => output.stdout(&data),
                    Some(Response::Stderr(data)) => output.stderr(&data),
                    Some(Response::ExitCode(code)) => return Ok(code),
                    Some(Response::Started(_)) | None => continue,
                };
                let _ = frames.send(Ok(frame)).await;
            }
            Err(Status::unavailable("the daemon ended the session"))
        };
        let ended = forward.await;
        self.exit_code = Some(*ended.as_ref().unwrap_or(&NOT_STARTED));
        // Clients ask for the exit code as soon as the output ends.
        drop(self);
        if let Err(status) = ended {
            let _ = frames.send(Err(status)).await;
        }
    }

    async fn detached(mut self, requests: mpsc::Receiver<ExecRequest>) -> Reply {
        let mut answers = self.open(requests).await?;
        match answers.message().await?.and_then(|answer| answer.response) {
            Some(Response::Started(_)) => {
                self.exit_code = None;
                reply::ok()
            }
            Some(Response::Stderr(text)) => {
                Err(Error::invalid(String::from_utf8_lossy(&text).trim()))
            }
            _ => Err(Error::invalid("the command could not be started")),
        }
    }
}

fn console_size([rows, columns]: [u32; 2]) -> Option<WindowSize> {
    (rows > 0).then_some(WindowSize { rows, columns })
}

fn read(mut body: exec::Create, container: String, report: &mut Report) -> Exec {
    // The client sends the bare name of a variable that it does not have.
    body.env.retain(|variable| variable.contains('='));
    if body.cmd.is_empty() {
        report.refuse("Cmd", "no command is given");
    }
    let start = Start {
        container,
        args: body.cmd,
        env: body.env,
        tty: body.tty,
        stdin: body.stdin,
        workdir: body.working_dir,
        user: body.user,
        size: console_size(body.console_size),
        detach: false,
        request_id: request_id(),
    };
    let output = Output { stdout: body.stdout, stderr: body.stderr, tty: body.tty };
    let detach_keys =
        report.parsed("DetachKeys", &body.detach_keys, str::parse).unwrap_or_default();
    Exec { start, output, detach_keys, state: State::Created, changed: Instant::now() }
}

pub async fn create(call: &Call, name: &str) -> Reply {
    let container = containers::running(call, name).await?;
    let exec = call.body(|body, report| read(body, container.id, report)).await?;
    reply::created(Created { id: call.connection.execs.insert(exec)?, ..Created::default() })
}

fn message(request: Request) -> ExecRequest {
    ExecRequest { request: Some(request) }
}

pub async fn start(call: &Call, id: &str) -> Reply {
    let read =
        |body: exec::Start, _: &mut _| (body.detach, body.tty, console_size(body.console_size));
    let (detach, tty, size) = call.body(read).await?;
    let (requests, queue) = mpsc::channel(QUEUE);
    let exec = call.connection.execs.with(id, |exec| {
        let State::Created = exec.state else {
            return Err(Error::conflict(format!("exec command {id} has already been started")));
        };
        exec.start.stdin &= !detach;
        let start = Start { detach, size: size.or(exec.start.size), ..exec.start.clone() };
        // Cannot fail: the queue is new.
        let _ = requests.try_send(message(Request::Start(start)));
        exec.state = State::Running(requests.clone());
        Ok(exec.clone())
    })?;
    let run = Run { call: call.clone(), id: id.to_owned(), exit_code: Some(NOT_STARTED) };
    if detach {
        return run.detached(queue).await;
    }
    let output = Output { tty, ..exec.output };
    // The command starts after the response, which can still be a refusal.
    let frames = stream::once(async move {
        let (frames, received) = mpsc::channel(QUEUE);
        tokio::spawn(run.attached(queue, output, frames));
        ReceiverStream::new(received)
    });
    let input = Input {
        requests,
        message: |data| message(data.map_or(Request::StdinClosed(true), Request::Stdin)),
        detach_keys: exec.detach_keys,
    };
    hijack::serve(call, output, frames.flatten().boxed(), exec.start.stdin.then_some(input))
}

pub async fn resize(call: &Call, id: &str) -> Reply {
    let size = window_size(call)?;
    let state = call.connection.execs.with(id, |exec| {
        exec.start.size = Some(size);
        Ok(exec.state.clone())
    })?;
    if let State::Running(requests) = state {
        // Fails if the command has just ended.
        let _ = requests.send(message(Request::Resize(size))).await;
    }
    reply::ok()
}

pub fn inspect(call: &Call, id: &str) -> Reply {
    let Exec { start, output, state, .. } =
        call.connection.execs.with(id, |exec| Ok(exec.clone()))?;
    let mut args = start.args.into_iter();
    reply::json(exec::Details {
        id: id.into(),
        container: start.container,
        running: matches!(state, State::Running(_)),
        exit_code: if let State::Ended(code) = state { code } else { None },
        stdin: start.stdin,
        stdout: output.stdout,
        stderr: output.stderr,
        process: exec::Process {
            entrypoint: args.next().unwrap_or_default(),
            arguments: args.collect(),
            tty: start.tty,
            user: start.user,
        },
    })
}
