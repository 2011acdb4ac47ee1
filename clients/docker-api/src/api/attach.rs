//! The main process of a container: `attach` and `resize`.

use std::future::ready;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};
use weft_proto::v1::{
    AttachContainerRequest, AttachContainerResponse,
    attach_container_request::{Request, Start},
    attach_container_response::Response,
    exec_request::WindowSize,
};

use super::{containers, logs};
use crate::{
    Call, Error, Reply, Result,
    hijack::{self, Input, QUEUE},
    reply,
};

fn message(request: Request) -> AttachContainerRequest {
    AttachContainerRequest { request: Some(request) }
}

/// Opens a session, and returns when no output can be missed any more.
async fn open(
    call: &Call,
    start: Start,
    requests: mpsc::Receiver<AttachContainerRequest>,
) -> Result<Streaming<AttachContainerResponse>> {
    let requests =
        stream::iter([message(Request::Start(start))]).chain(ReceiverStream::new(requests));
    let mut answers = call.client().containers().attach(requests).await?.into_inner();
    answers.message().await?;
    Ok(answers)
}

pub async fn attach(call: &Call, name: &str) -> Reply {
    let container = containers::get(call, name).await?;
    let spec = container.spec.clone().unwrap_or_default();
    let output = logs::output(call, spec.tty);
    let detach_keys = call.query.parsed("detachKeys", str::parse)?.unwrap_or_default();
    let (replay, live) = (call.query.flag("logs"), call.query.flag("stream"));
    let stdin = live && call.query.flag("stdin") && spec.open_stdin;
    // The log has the past and the future output of a running container, without gap or overlap.
    let follow = replay && live && container.status == "running";
    let (requests, queue) = mpsc::channel(QUEUE);
    let mut frames = stream::empty().boxed();
    if replay && container.started_at.is_some() {
        let request = rpc!(
            call,
            containers.logs(ContainerLogsRequest { container: container.id.clone(), follow })
        );
        frames = request.await?.map_ok(move |record| logs::frames(output, "", &record)).boxed();
    }
    if live {
        let (stdout, stderr) = (output.stdout && !follow, output.stderr && !follow);
        let start = Start { container: container.id, stdin, stdout, stderr, size: None };
        let answers = open(call, start, queue).await?.filter_map(move |answer| {
            ready(match answer.map(|answer| answer.response) {
                Ok(Some(Response::Stdout(data))) => Some(Ok(output.stdout(&data))),
                Ok(Some(Response::Stderr(data))) => Some(Ok(output.stderr(&data))),
                // The response to `start` says why the container was not started.
                Err(status) if status.code() != Code::Aborted => Some(Err(status)),
                Ok(_) | Err(_) => None,
            })
        });
        frames = frames.chain(answers).boxed();
    }
    let input = Input {
        requests,
        message: |data| message(data.map_or(Request::StdinClosed(true), Request::Stdin)),
        detach_keys,
    };
    hijack::serve(call, output, frames, stdin.then_some(input))
}

pub fn window_size(call: &Call) -> Result<WindowSize> {
    match (call.query.number::<u16>("h")?, call.query.number::<u16>("w")?) {
        (Some(rows), Some(columns)) => {
            Ok(WindowSize { rows: rows.into(), columns: columns.into() })
        }
        _ => Err(Error::invalid("the parameters h and w are required")),
    }
}

pub async fn resize(call: &Call, name: &str) -> Reply {
    let size = Some(window_size(call)?);
    let container = containers::running(call, name).await?.id;
    // A session without streams only sets the size.
    open(call, Start { container, size, ..Default::default() }, mpsc::channel(1).1).await?;
    reply::ok()
}
