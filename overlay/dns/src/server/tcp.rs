//! TCP server of one sandbox (RFC 7766): several queries on a connection, answered in any order.
//! Slow clients are disconnected, so that they cannot hold resources for long.

use std::io;
use std::sync::Arc;

use rand::rngs::StdRng;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::sandbox::{Sandbox, Step};
use crate::answer::Transport;
use crate::limits::{ACCEPT_PAUSE, TCP_CONNECTIONS, TCP_OUTPUT, TCP_STALL};

const READ: usize = 4096;

/// Serves until the server ends, or the future is dropped.
pub(super) async fn serve(sandbox: Arc<Sandbox>, listener: Arc<TcpListener>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) if connections.len() < TCP_CONNECTIONS => {
                    let (input, output, forwarded) = Default::default();
                    let (sandbox, rng) = (sandbox.clone(), rand::make_rng());
                    let connection = Connection { sandbox, stream, rng, input, output, forwarded };
                    connections.spawn(connection.run());
                }
                Ok(_) => sandbox.counters.closed(),
                Err(error) => {
                    tracing::debug!(%error, "failed to accept a TCP connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(_) = connections.join_next(), if !connections.is_empty() => {}
            () = sandbox.ending() => break,
        }
    }
    while connections.join_next().await.is_some() {}
}

struct Connection {
    sandbox: Arc<Sandbox>,
    stream: TcpStream,
    rng: StdRng,
    /// Bytes received but not processed yet.
    input: Vec<u8>,
    /// Replies not sent yet, each with its length prefix.
    output: Vec<u8>,
    /// Forwarded queries, limited by the sandbox's quota.
    forwarded: JoinSet<Vec<u8>>,
}

enum CloseReason {
    /// The client has closed it, or sent nothing more.
    Client,
    Limit,
}

impl Connection {
    async fn run(mut self) {
        let end = self.process().await;
        if matches!(end, CloseReason::Limit) {
            self.sandbox.counters.closed();
            return;
        }
        // A client that closes its half early still gets its answers.
        while let Some(done) = self.forwarded.join_next().await {
            self.queue_forwarded(done);
            if self.flush().await.is_err() {
                return;
            }
        }
    }

    async fn process(&mut self) -> CloseReason {
        let mut buffer = vec![0; READ];
        // The time limit is for a complete message, so that single bytes do not extend it.
        let mut deadline = Instant::now() + TCP_STALL;
        loop {
            tokio::select! {
                read = timeout_at(deadline, self.stream.read(&mut buffer)) => match read {
                    Ok(Ok(length)) if length > 0 => self.input.extend_from_slice(&buffer[..length]),
                    Ok(_) => return CloseReason::Client,
                    Err(_) if self.input.is_empty() => return CloseReason::Client,
                    Err(_) => return CloseReason::Limit,
                },
                Some(done) = self.forwarded.join_next(), if !self.forwarded.is_empty() => {
                    self.queue_forwarded(done);
                }
            }
            match self.messages().await {
                Ok(0) => {}
                Ok(_) => deadline = Instant::now() + TCP_STALL,
                Err(_) => return CloseReason::Limit,
            }
            if self.flush().await.is_err() {
                return CloseReason::Limit;
            }
        }
    }

    /// Answers all complete messages; returns their number. Invalid data ends the connection,
    /// because the data after it cannot be interpreted.
    async fn messages(&mut self) -> io::Result<usize> {
        let input = std::mem::take(&mut self.input);
        let (mut rest, mut count) = (&input[..], 0);
        while let Some((message, tail)) = split(rest) {
            if !self.message(message) {
                return Err(io::ErrorKind::InvalidData.into());
            }
            if self.output.len() > TCP_OUTPUT {
                self.flush().await?;
            }
            (rest, count) = (tail, count + 1);
        }
        self.input = rest.to_vec();
        Ok(count)
    }

    /// Processes one message; returns whether it was valid.
    fn message(&mut self, message: &[u8]) -> bool {
        let mut out = Vec::new();
        match self.sandbox.step(message, Transport::Tcp, &mut self.rng, &mut out) {
            Step::Reply => self.queue(&out),
            Step::Silence => return false,
            Step::Later(reply) => {
                self.forwarded.spawn(reply);
            }
        }
        true
    }

    /// Queues the reply of a forwarded query. If the task panicked there is none, and the client
    /// repeats the query.
    fn queue_forwarded(&mut self, done: Result<Vec<u8>, tokio::task::JoinError>) {
        if let Ok(reply) = done {
            self.queue(&reply);
        }
    }

    fn queue(&mut self, reply: &[u8]) {
        // Replies are truncated to `TCP_MAX`, which fits into the length prefix.
        self.output.extend_from_slice(&(reply.len() as u16).to_be_bytes());
        self.output.extend_from_slice(reply);
        self.sandbox.counters.replied(reply.len());
    }

    async fn flush(&mut self) -> io::Result<()> {
        if !self.output.is_empty() {
            timeout(TCP_STALL, self.stream.write_all(&self.output)).await??;
            self.output.clear();
        }
        Ok(())
    }
}

/// Splits off the first message, if it is complete.
fn split(input: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = input.split_first_chunk()?;
    rest.split_at_checked(u16::from_be_bytes(*length).into())
}
