//! Live input and output of a container's main process.

use std::{io, pin::Pin, sync::Arc};

use tokio::sync::mpsc;
use tokio_stream::{Stream, wrappers::ReceiverStream};
use tonic::{Status, Streaming};
use weft_model::{ContainerId, TaskId};
use weft_proto::v1::{
    AttachContainerRequest, AttachContainerResponse,
    attach_container_request::{Request, Start},
    attach_container_response::Response,
};
use weft_worker_runtime::{
    AttachConfig, AttachInput, AttachOutput, AttachRecord, AttachSession, AttachTerminal,
    OutputStream, Phase, Runtime,
};

use super::{exec::window, refusal};
use crate::containers::clients::Clients;
use crate::local::{Attachment, LocalEngine};

/// Queued responses for a slow caller. Beyond them, the container waits.
const ANSWER_QUEUE: usize = 16;

pub(super) type Attached =
    Pin<Box<dyn Stream<Item = Result<AttachContainerResponse, Status>> + Send>>;

type Answers = mpsc::Sender<Result<AttachContainerResponse, Status>>;

pub(super) async fn first(
    requests: &mut Streaming<AttachContainerRequest>,
) -> Result<Start, Status> {
    match requests.message().await?.and_then(|message| message.request) {
        Some(Request::Start(start)) => Ok(start),
        Some(_) | None => Err(Status::invalid_argument(
            "the first message must be a start request with a container",
        )),
    }
}

/// Returns the streams that the caller requests.
pub(super) fn config(start: &Start) -> AttachConfig {
    AttachConfig {
        stdin: start.stdin,
        stdout: start.stdout,
        stderr: start.stderr,
        size: start.size.as_ref().map(window),
    }
}

/// Serves a caller until the run ends or the caller disconnects.
pub(super) fn serve(
    local: Arc<LocalEngine>,
    id: ContainerId,
    attachment: Attachment,
    requests: Streaming<AttachContainerRequest>,
) -> Attached {
    spawn(move |answers| async move { run(&local, id, attachment, requests, &answers).await })
}

/// Attaches to the created container of a one-off command, which lets it start.
pub(super) async fn serve_one_off(
    runtime: Arc<dyn Runtime>,
    clients: Clients,
    task: TaskId,
    start: &Start,
    requests: Streaming<AttachContainerRequest>,
) -> Result<Attached, Status> {
    let id = weft_worker_runtime::ContainerId::new(task.to_string())
        .map_err(|error| refusal::status(error.into()))?;
    let AttachSession { output, stdin, terminal } =
        runtime.attach(&id, config(start)).await.map_err(refusal::status)?;
    let presence = clients.enter(task);
    Ok(spawn(move |answers| async move {
        let _presence = presence;
        // If this fails, the caller has disconnected, which ends the session.
        let _ = answers.send(answer(Response::Attached(true))).await;
        let whole = async {
            send_output(output, &answers).await?;
            answer(Response::ExitCode(runtime.wait(&id).await.map_err(refusal::status)?.code))
        };
        // A task that fails before its start has no end of output.
        let unstarted = async {
            clients.left(task).await;
            !runtime.status(&id).await.is_ok_and(|it| matches!(it.phase, Phase::Exited(_)))
        };
        tokio::select! {
            status = feed(|signal| runtime.kill(&id, signal), stdin, terminal, requests) => Err(status),
            true = unstarted => Err(Status::aborted("the container was not started")),
            end = whole => end,
        }
    }))
}

fn spawn<F>(session: impl FnOnce(Answers) -> F) -> Attached
where
    F: Future<Output = Result<AttachContainerResponse, Status>> + Send + 'static,
{
    let (answers, queue) = mpsc::channel(ANSWER_QUEUE);
    let work = session(answers.clone());
    weft_proto::task::spawn(async move {
        tokio::select! {
            end = work => {
                // Fails if the caller has disconnected.
                let _ = answers.send(end).await;
            }
            () = answers.closed() => {}
        }
    });
    Box::pin(ReceiverStream::new(queue))
}

/// Runs the session and returns the last response.
async fn run(
    local: &LocalEngine,
    id: ContainerId,
    mut attachment: Attachment,
    requests: Streaming<AttachContainerRequest>,
    answers: &Answers,
) -> Result<AttachContainerResponse, Status> {
    // If this fails, the caller has disconnected, which ends the session.
    let _ = answers.send(answer(Response::Attached(true))).await;
    let started = attachment.session().await;
    let started = started.ok_or_else(|| Status::aborted("the container was not started"))?;
    let (session, run) = started.map_err(refusal::status)?;
    let AttachSession { output, stdin, terminal } = session;
    let feeding = feed(|signal| local.kill(id, signal), stdin, terminal, requests);
    // Together: after a slow caller has read all output, a later run may have ended.
    let whole = async { tokio::join!(send_output(output, answers), attachment.ended(run)) };
    let (sent, end) = tokio::select! {
        status = feeding => return Err(status),
        both = whole => both,
    };
    let end = end.ok_or_else(|| Status::unknown("the container's exit code is not known"))?;
    match sent {
        Ok(()) => {}
        Err(loss) if end.exit_code == 0 => return Err(loss),
        // The caller fails anyway, and the exit code tells more.
        Err(loss) => {
            let text = format!("weft: {}\n", loss.message());
            let _ = answers.send(answer(Response::Stderr(text.into_bytes()))).await;
        }
    }
    answer(Response::ExitCode(end.exit_code))
}

fn answer(response: Response) -> Result<AttachContainerResponse, Status> {
    Ok(AttachContainerResponse { response: Some(response) })
}

/// Sends the output to its end, and fails if some of it is missing.
async fn send_output(mut output: AttachOutput, answers: &Answers) -> Result<(), Status> {
    let incomplete = |why: &str| Status::data_loss(format!("the output is incomplete: {why}"));
    let mut result = Ok(());
    while let Some(record) = output.next().await {
        let response = match record {
            Ok(AttachRecord::Data { stream: OutputStream::Stdout, data }) => {
                Response::Stdout(data.into())
            }
            Ok(AttachRecord::Data { stream: OutputStream::Stderr, data }) => {
                Response::Stderr(data.into())
            }
            Ok(AttachRecord::Lost(bytes)) => {
                result = Err(incomplete("the container wrote faster than it was read"));
                Response::Stderr(format!("weft: {bytes} bytes of output were lost\n").into_bytes())
            }
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(incomplete("the container's shim ended before it had sent all of it"));
            }
            Err(error) => return Err(incomplete(&error.to_string())),
        };
        if answers.send(answer(response)).await.is_err() {
            break;
        }
    }
    result
}

/// Handles the caller's messages until an error. A caller that closes its side still gets output.
async fn feed<F: Future>(
    kill: impl Fn(i32) -> F,
    mut stdin: Option<AttachInput>,
    terminal: Option<AttachTerminal>,
    mut requests: Streaming<AttachContainerRequest>,
) -> Status {
    loop {
        let request = match requests.message().await {
            Ok(Some(message)) => message.request,
            Ok(None) => {
                drop(stdin);
                return std::future::pending().await;
            }
            Err(status) => return status,
        };
        match request {
            Some(Request::Stdin(data)) => {
                if let Some(input) = &mut stdin
                    && input.write_all(&data).await.is_err()
                {
                    // The command has closed its input; later data is discarded.
                    stdin = None;
                }
            }
            Some(Request::StdinClosed(_)) => stdin = None,
            Some(Request::Resize(size)) => {
                if let Some(terminal) = &terminal {
                    // Fails if the shim has exited.
                    let _ = terminal.resize(window(&size)).await;
                }
            }
            Some(Request::Signal(number)) => match super::exec::signal(number) {
                // Fails if the container has ended.
                Ok(signal) => _ = kill(signal).await,
                Err(status) => return status,
            },
            Some(Request::Start(_)) | None => {
                return Status::invalid_argument(
                    "unexpected message: a session has one start request and no empty messages",
                );
            }
        }
    }
}
