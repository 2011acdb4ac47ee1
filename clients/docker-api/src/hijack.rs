//! Raw connections for the input and output of `attach` and `exec`.

use std::{io, mem, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, stream::BoxStream};
use http::{HeaderValue, StatusCode, header};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    net::{UnixStream, unix::WriteHalf},
    sync::mpsc,
};
use tonic::{Code, Status};
use weft_docker_types::detach_keys::{Escape, Keys, Typed};

use crate::{
    call::Call,
    error::Error,
    reply::{self, Output, Reply},
    unread::wait_until_read,
};

/// Messages that may wait in each direction.
pub const QUEUE: usize = 16;
const READ_SIZE: usize = 32 << 10;
/// Interval at which a silent session checks whether its client is still there.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Time without input after which the connection of a session that has ended is closed.
const INPUT_PAUSE: Duration = Duration::from_secs(1);

/// The way to the standard input of a process.
pub struct Input<T> {
    pub requests: mpsc::Sender<T>,
    /// Returns the message for some input, or for its end.
    pub message: fn(Option<Vec<u8>>) -> T,
    pub detach_keys: Keys,
}

/// Connects the client with a process. `frames` is first polled after the response was sent.
pub fn serve<T: Send + 'static>(
    call: &Call,
    output: Output,
    frames: BoxStream<'static, Result<Bytes, Status>>,
    input: Option<Input<T>>,
) -> Reply {
    let content_type = output.content_type(call.version);
    let Some(upgrade) = call.upgrade.clone() else {
        return match input {
            Some(_) => Err(Error::invalid("standard input needs the header Upgrade: tcp")),
            None => reply::stream(content_type, frames),
        };
    };
    let connection = call.connection.clone();
    tokio::spawn(async move {
        // The session still counts as a connection.
        let _connection = connection;
        let Ok(upgraded) = upgrade.await else { return };
        let Ok(parts) = upgraded.downcast::<TokioIo<UnixStream>>() else {
            return tracing::error!("the connection of a session is not a unix socket");
        };
        let mut socket = parts.io.into_inner();
        let (reader, writer) = socket.split();
        // Input can arrive together with the request.
        let mut reader = parts.read_buf.as_ref().chain(reader);
        tokio::select! {
            () = receive(&mut reader, input, output.tty) => return,
            // An error means that the client has disconnected.
            _ = send(writer, frames, output) => {}
        }
        discard(reader).await;
    });
    let mut response = reply::complete(StatusCode::SWITCHING_PROTOCOLS, content_type, Bytes::new());
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    response.headers_mut().insert(header::UPGRADE, HeaderValue::from_static("tcp"));
    Ok(response)
}

async fn send(
    mut writer: WriteHalf<'_>,
    mut frames: BoxStream<'static, Result<Bytes, Status>>,
    output: Output,
) -> io::Result<()> {
    let mut is_first = true;
    loop {
        let next = tokio::time::timeout(PROBE_INTERVAL, frames.next()).await;
        // docker-py loses output that it receives in one read with the headers.
        if mem::take(&mut is_first) {
            wait_until_read(writer.as_ref()).await;
        }
        match next {
            Ok(Some(Ok(frame))) => writer.write_all(&frame).await?,
            Ok(Some(Err(status))) if status.code() == Code::DataLoss => {
                writer.write_all(&output.failure(status.message())).await?;
                return writer.shutdown().await;
            }
            Ok(Some(Err(status))) => {
                let message = format!("{}\n", status.message());
                writer.write_all(&output.stderr(message.as_bytes())).await?;
                return writer.shutdown().await;
            }
            Ok(None) => return writer.shutdown().await,
            // Only a write tells a closed connection from the end of the input.
            Err(_) => writer.write(&[]).await.map(drop)?,
        }
    }
}

/// Reads input until it pauses. A client whose input is left unread gets a reset instead of the end
/// of the output, and fails.
async fn discard(mut reader: impl AsyncRead + Unpin) {
    let mut buffer = vec![0; READ_SIZE];
    while let Ok(Ok(1..)) = tokio::time::timeout(INPUT_PAUSE, reader.read(&mut buffer)).await {}
}

/// Forwards the input, and returns when the client detaches.
async fn receive<T>(mut reader: impl AsyncRead + Unpin, input: Option<Input<T>>, tty: bool) {
    let Some(Input { requests, message, detach_keys }) = input else {
        return std::future::pending().await;
    };
    let mut escape = Escape::new(detach_keys);
    let mut buffer = vec![0; READ_SIZE];
    while let Ok(length @ 1..) = reader.read(&mut buffer).await {
        let data = &buffer[..length];
        let typed = if tty { escape.take(data) } else { Typed::Bytes(data.to_vec()) };
        let detached = matches!(typed, Typed::Detached(_));
        let (Typed::Bytes(data) | Typed::Detached(data)) = typed;
        // Input for a process that has ended is discarded.
        let _ = requests.send(message(Some(data))).await;
        if detached {
            return;
        }
    }
    // A terminal has no end of input: the client has left. Otherwise the output continues.
    if !tty {
        let _ = requests.send(message(None)).await;
        std::future::pending().await
    }
}
