//! Forwarding of input, window sizes and signals from the caller to the command.

use std::{future::pending, io};

use tokio::{io::AsyncWriteExt as _, net::unix::pipe, sync::mpsc};
use tonic::{Status, Streaming};
use weft_proto::v1::{ExecRequest, exec_request::Request};
use weft_worker_runtime::Pty;

use super::{signal, window};

/// Queued chunks of input for a slow command. If the queue is full, signals and window sizes wait,
/// too.
const INPUT_QUEUE: usize = 16;
/// Character that ends the input of a terminal (VEOF, Ctrl-D).
const END_OF_INPUT: &[u8] = &[4];

pub(super) enum Sink {
    Pipe(pipe::Sender),
    Terminal(Pty),
    /// The caller has no input.
    None,
}

impl Sink {
    async fn write(&mut self, data: &[u8]) -> io::Result<()> {
        match self {
            Self::Pipe(pipe) => pipe.write_all(data).await,
            Self::Terminal(pty) => pty.write_all(data).await,
            Self::None => Ok(()),
        }
    }

    /// Writes all input, and closes the command's input at the end.
    async fn take(mut self, mut chunks: mpsc::Receiver<Vec<u8>>) {
        while let Some(chunk) = chunks.recv().await {
            if self.write(&chunk).await.is_err() {
                // The command has closed its input; later data is discarded.
                return;
            }
        }
        if let Self::Terminal(pty) = self {
            // Fails if the terminal is closed.
            let _ = pty.write_all(END_OF_INPUT).await;
        }
    }
}

/// The caller's side of a session.
pub(super) struct Input {
    pub requests: Streaming<ExecRequest>,
    pub sink: Sink,
    pub pty: Option<Pty>,
    pub signals: mpsc::Sender<i32>,
}

impl Input {
    /// Handles the caller's messages until an error or a disconnect, which ends the session.
    pub(super) async fn feed(self) -> Status {
        let Self { requests, sink, pty, signals } = self;
        let open = !matches!(sink, Sink::None);
        let (chunks, taken) = mpsc::channel(INPUT_QUEUE);
        let reader = Reader { pty, signals, chunks: open.then_some(chunks) };
        let writer = async {
            sink.take(taken).await;
            pending::<Status>().await
        };
        tokio::select! {
            status = reader.read(requests) => status,
            status = writer => status,
        }
    }
}

struct Reader {
    pty: Option<Pty>,
    signals: mpsc::Sender<i32>,
    /// `None` if there is no input or it has ended.
    chunks: Option<mpsc::Sender<Vec<u8>>>,
}

impl Reader {
    async fn read(mut self, mut requests: Streaming<ExecRequest>) -> Status {
        loop {
            match requests.message().await {
                Ok(Some(ExecRequest { request: Some(request) })) => {
                    if let Err(status) = self.take(request).await {
                        return status;
                    }
                }
                // A message type of a later release.
                Ok(Some(ExecRequest { request: None })) => {}
                Ok(None) => {
                    // The caller has closed its side, but still receives output.
                    self.chunks = None;
                    return pending().await;
                }
                Err(status) => return status,
            }
        }
    }

    async fn take(&mut self, request: Request) -> Result<(), Status> {
        match request {
            Request::Start(_) => {
                return Err(Status::invalid_argument("the command is already running"));
            }
            Request::Stdin(data) => {
                let Some(chunks) = &self.chunks else {
                    return Err(Status::invalid_argument("the command has no standard input"));
                };
                // Fails if the command has closed its input, which is no error.
                let _ = chunks.send(data).await;
            }
            Request::StdinClosed(true) => self.chunks = None,
            Request::StdinClosed(false) => {}
            Request::Resize(size) => {
                if let Some(pty) = &self.pty {
                    pty.resize(window(&size))
                        .map_err(|error| Status::internal(format!("window size: {error}")))?;
                }
            }
            // Fails if the command has exited.
            Request::Signal(number) => drop(self.signals.send(signal(number)?).await),
        }
        Ok(())
    }
}
