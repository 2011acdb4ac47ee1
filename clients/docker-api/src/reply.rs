//! Responses.

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use http::{HeaderValue, StatusCode, header::CONTENT_TYPE};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::Frame;
use serde_json::Value;
use tonic::Status;
use weft_docker_types::json::answer::Failure;

use crate::error::Error;

pub type Response = http::Response<UnsyncBoxBody<Bytes, Status>>;
pub type Reply = Result<Response, Error>;

const JSON: &str = "application/json";
pub const TAR: &str = "application/x-tar";

pub fn json(value: impl Into<Value>) -> Reply {
    Ok(with_status(StatusCode::OK, &value.into()))
}

pub fn created(value: impl Into<Value>) -> Reply {
    Ok(with_status(StatusCode::CREATED, &value.into()))
}

fn with_status(status: StatusCode, value: &Value) -> Response {
    complete(status, JSON, line(value))
}

pub fn complete(status: StatusCode, content_type: &'static str, body: Bytes) -> Response {
    let mut response =
        Response::new(Full::new(body).map_err(|never| match never {}).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

pub fn empty(status: StatusCode) -> Reply {
    let mut response = Response::default();
    *response.status_mut() = status;
    Ok(response)
}

pub fn ok() -> Reply {
    empty(StatusCode::OK)
}

pub fn no_content() -> Reply {
    empty(StatusCode::NO_CONTENT)
}

/// Sends the headers at once, and each part as it comes. An error aborts the connection.
pub fn stream(
    content_type: &'static str,
    parts: impl Stream<Item = Result<Bytes, Status>> + Send + 'static,
) -> Reply {
    let mut response = Response::new(StreamBody::new(parts.map_ok(Frame::data)).boxed_unsync());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    Ok(response)
}

/// Streams one JSON value per line.
pub fn lines<T: Into<Value>>(
    values: impl Stream<Item = Result<T, Status>> + Send + 'static,
) -> Reply {
    stream(JSON, values.map_ok(|value| line(&value.into())))
}

/// Waits for the first message, so that an early error can still decide the status code.
pub async fn started<T: Send + 'static>(
    mut messages: tonic::Streaming<T>,
) -> Result<impl Stream<Item = Result<T, Status>> + Send + 'static, Status> {
    let first = messages.message().await?;
    Ok(futures::stream::iter(first.map(Ok)).chain(messages))
}

fn line(value: &Value) -> Bytes {
    format!("{value}\n").into()
}

/// The streams of a process that a client wants, and their format.
#[derive(Debug, Clone, Copy)]
pub struct Output {
    pub stdout: bool,
    pub stderr: bool,
    /// A terminal has only one stream, and so needs no frames.
    pub tty: bool,
}

impl Output {
    pub fn content_type(self, version: u32) -> &'static str {
        match self.tty || version < 42 {
            true => "application/vnd.docker.raw-stream",
            false => "application/vnd.docker.multiplexed-stream",
        }
    }

    pub fn stdout(self, data: &[u8]) -> Bytes {
        if self.stdout { self.frame(1, data) } else { Bytes::new() }
    }

    pub fn stderr(self, data: &[u8]) -> Bytes {
        if self.stderr { self.frame(2, data) } else { Bytes::new() }
    }

    /// Returns an error of the daemon, with which Docker's clients fail.
    pub fn failure(self, message: &str) -> Bytes {
        self.frame(3, format!("{message}\n").as_bytes())
    }

    fn frame(self, stream: u8, data: &[u8]) -> Bytes {
        let mut frame = BytesMut::with_capacity(8 + data.len());
        if !self.tty {
            frame.put_slice(&[stream, 0, 0, 0]);
            // The data comes from one gRPC message, whose length also has 32 bits.
            frame.put_u32(data.len() as u32);
        }
        frame.put_slice(data);
        frame.freeze()
    }
}

impl Error {
    pub fn into_response(self) -> Response {
        with_status(self.status, &Failure { message: self.message }.into())
    }
}
