//! Calls of plugins: JSON in HTTP/1.1, over a Unix socket, TCP or TLS.

use std::{
    fs::File,
    io,
    os::{fd::AsRawFd as _, unix::fs::OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use http_body_util::{BodyExt as _, Limited};
use hyper::{Request, StatusCode, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream},
    time::{Instant, timeout_at},
};
use weft_model::spec::escape;

use super::tls::Tls;

const MEDIA_TYPE: &str = "application/vnd.docker.plugins.v1.2+json";
/// `Host` header on a Unix socket (Docker's).
const SOCKET_HOST: &str = "plugin.moby.localhost";
/// Maximum size of a reply in bytes; a list of volumes may be long.
const REPLY_MAX: usize = 16 << 20;
/// Maximum length of a socket's path in an address, see unix(7).
const PATH_MAX: usize = 107;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Address {
    Unix(PathBuf),
    Tcp { host: String, port: u16, tls: Option<Tls> },
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    Unreachable(String),
    /// The connection has ended before the reply.
    Broken(String),
    NoReply(String),
    Unimplemented,
    Refused(String),
}

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Address {
    pub(super) async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        Ok(match self {
            Self::Unix(path) => Box::new(connect_unix(path).await?),
            Self::Tcp { host, port, tls } => {
                let host = host.trim_matches(['[', ']']);
                let stream = TcpStream::connect((host, *port)).await?;
                match tls {
                    Some(tls) => Box::new(tls.connect(host, stream).await?),
                    None => Box::new(stream),
                }
            }
        })
    }

    /// Calls `method`, such as `Plugin.Activate`.
    pub(super) async fn post(
        &self,
        method: &str,
        body: &Value,
        limit: Duration,
    ) -> Result<Value, Failure> {
        let (until, seconds) = (Instant::now() + limit, limit.as_secs());
        let stream = match timeout_at(until, self.connect()).await {
            Ok(stream) => stream.map_err(|error| Failure::Unreachable(error.to_string()))?,
            Err(_) => return Err(Failure::Unreachable(format!("no connection within {seconds}s"))),
        };
        let host = match self {
            Self::Unix(_) => SOCKET_HOST.to_owned(),
            Self::Tcp { host, port, .. } => format!("{host}:{port}"),
        };
        match timeout_at(until, exchange(stream, &host, method, body)).await {
            Ok(Ok((status, bytes))) => parse(status, &bytes),
            Ok(Err(error)) => Err(Failure::Broken(error.to_string())),
            Err(_) => Err(Failure::NoReply(format!("no reply within {seconds}s"))),
        }
    }
}

async fn connect_unix(path: &Path) -> io::Result<UnixStream> {
    if path.as_os_str().len() <= PATH_MAX {
        return UnixStream::connect(path).await;
    }
    let socket = File::options().read(true).custom_flags(libc::O_PATH).open(path)?;
    UnixStream::connect(format!("/proc/self/fd/{}", socket.as_raw_fd())).await
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

async fn exchange(
    stream: Box<dyn Stream>,
    host: &str,
    method: &str,
    body: &Value,
) -> Result<(StatusCode, Vec<u8>), BoxError> {
    let text = if body.is_null() { String::new() } else { format!("{body}\n") };
    let request = Request::post(format!("/{method}"))
        .header(header::HOST, host)
        .header(header::ACCEPT, MEDIA_TYPE)
        .header(header::CONTENT_LENGTH, text.len())
        .body(text)?;
    // Small servers compare the names of headers as Go writes them.
    let mut builder = http1::Builder::new();
    let (mut sender, connection) =
        builder.title_case_headers(true).handshake(TokioIo::new(stream)).await?;
    // The connection is closed when the sender and the reply are dropped.
    weft_proto::task::spawn(connection);
    let (head, body) = sender.send_request(request).await?.into_parts();
    let (mut body, mut bytes) = (Limited::new(body, REPLY_MAX), Vec::new());
    while let Some(frame) = body.frame().await {
        match frame {
            Ok(frame) => bytes.extend(frame.into_data().unwrap_or_default()),
            // Small servers send no length, and end TLS without a notice.
            Err(_) if serde_json::from_slice::<Value>(&bytes).is_ok() => break,
            Err(error) => return Err(error),
        }
    }
    Ok((head.status, bytes))
}

fn parse(status: StatusCode, bytes: &[u8]) -> Result<Value, Failure> {
    // Like Go's decoder, ignores what follows the first value.
    let first = serde_json::Deserializer::from_slice(bytes).into_iter::<Value>().next();
    let reply = first.transpose().map(Option::unwrap_or_default);
    let fields = reply.iter().filter_map(Value::as_object).flatten();
    // Address management drivers call the field `Error`.
    let error = fields
        .filter(|(key, _)| key.eq_ignore_ascii_case("err") || key.eq_ignore_ascii_case("error"))
        .find_map(|(_, value)| value.as_str().filter(|text| !text.is_empty()))
        .map(|text| escape(text, 500));
    let text = || escape(String::from_utf8_lossy(bytes).trim(), 200);
    match (error, reply) {
        _ if status == StatusCode::NOT_FOUND => Err(Failure::Unimplemented),
        (Some(error), _) => Err(Failure::Refused(error)),
        _ if !status.is_success() => Err(Failure::Refused(format!("{status}: {}", text()))),
        (None, Ok(reply)) => Ok(reply),
        (None, Err(_)) => Err(Failure::NoReply(format!("the reply is not JSON: {}", text()))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn replies_are_classified() {
        let refused = |text: &str| Err(Failure::Refused(text.to_owned()));
        for (status, body, expected) in [
            (200, "", Ok(Value::Null)),
            (200, "{\"Err\":\"\"}\n{}", Ok(json!({ "Err": "" }))),
            (200, r#"{"err":"no"}"#, refused("\"no\"")),
            (500, r#"{"Err":null,"Error":"full"}"#, refused("\"full\"")),
            (500, "panic\n", refused("500 Internal Server Error: \"panic\"")),
            (404, "404 page not found", Err(Failure::Unimplemented)),
            (200, "<p>", Err(Failure::NoReply("the reply is not JSON: \"<p>\"".to_owned()))),
        ] {
            assert_eq!(parse(StatusCode::from_u16(status).unwrap(), body.as_bytes()), expected);
        }
    }
}
