//! Forwarding of a command's output to the caller.

use std::{io, os::fd::AsFd, time::Duration};

use tokio::{io::AsyncReadExt as _, net::unix::pipe, sync::mpsc};
use tokio_util::sync::CancellationToken;
use weft_proto::v1::exec_response::Response;
use weft_worker_runtime::Pty;

use super::{Answer, answer};

/// Maximum bytes of output in one response.
const CHUNK: usize = 32 << 10;
/// Maximum bytes read after the command's end: the default of `fs.pipe-max-size`, which a pipe can
/// hold. Later output of other processes is ignored.
const REST_MAX: usize = 1 << 20;
/// How long the kernel may take to hang up a terminal whose first process has ended.
const HANGUP_DEADLINE: Duration = Duration::from_millis(500);

/// Makes a response of the stream that the caller receives the output as.
pub(super) type Kind = fn(Vec<u8>) -> Response;

pub(super) enum Source {
    Pipe(pipe::Receiver),
    Terminal(Pty),
}

impl Source {
    /// Forwards everything that was written before `ended`, the command's end.
    pub(super) async fn pump(
        mut self,
        kind: Kind,
        ended: &CancellationToken,
        answers: &mpsc::Sender<Answer>,
    ) {
        let mut buffer = vec![0; CHUNK];
        loop {
            let read = tokio::select! {
                biased;
                () = ended.cancelled() => break,
                read = self.read(&mut buffer) => read,
            };
            let Ok(n @ 1..) = read else { return };
            if answers.send(answer(kind(buffer[..n].to_vec()))).await.is_err() {
                return;
            }
        }
        let mut left = REST_MAX;
        while left > 0 {
            let n = self.rest(&mut buffer).await;
            if n == 0 || answers.send(answer(kind(buffer[..n].to_vec()))).await.is_err() {
                return;
            }
            left = left.saturating_sub(n);
        }
    }

    /// Reads and discards all output, so that the command is not blocked.
    pub(super) async fn discard(mut self) {
        let mut buffer = vec![0; CHUNK];
        while matches!(self.read(&mut buffer).await, Ok(1..)) {}
    }

    async fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Pipe(pipe) => pipe.read(buffer).await,
            Self::Terminal(pty) => pty.read(buffer).await,
        }
    }

    /// Reads output that is left after the command's end; returns 0 if there is none. Does not
    /// wait, because another process may keep the pipe open.
    async fn rest(&mut self, buffer: &mut [u8]) -> usize {
        match self {
            // Reads directly, because tokio may not have noticed the last bytes yet.
            Self::Pipe(pipe) => nix::unistd::read(pipe.as_fd(), buffer).unwrap_or(0),
            Self::Terminal(pty) => {
                let read = tokio::time::timeout(HANGUP_DEADLINE, pty.read(buffer)).await;
                read.map_or(0, |read| read.unwrap_or(0))
            }
        }
    }
}
