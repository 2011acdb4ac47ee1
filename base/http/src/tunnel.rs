//! `CONNECT`. The tunnel of hyper-util would drop the status of a refusal, which tells a port that the
//! proxy forbids from a server that is down.

use futures::{TryFutureExt as _, future::try_join};
use http::{Request, StatusCode, header};
use hyper::{
    client::conn::http1,
    rt::{Read, Write},
};

/// Maximum length of the proxy's status line and headers.
const HEAD_MAX: usize = 8 << 10;

#[derive(Debug, thiserror::Error)]
pub enum TunnelError {
    #[error("invalid address or login")]
    Request(#[from] http::Error),
    #[error(transparent)]
    Connection(#[from] hyper::Error),
    #[error("proxy authorization required")]
    Login,
    #[error("it answers {0}")]
    Refused(StatusCode),
}

/// Asks the proxy at the other end of a stream to connect it to `HOST:PORT`, whose protocol must let
/// the client speak first. `login` is the value of `Proxy-Authorization`.
pub async fn tunnel<T: Read + Write + Unpin>(
    stream: T,
    to: &str,
    login: Option<&[u8]>,
) -> Result<T, TunnelError> {
    let mut request = Request::connect(to).header(header::HOST, to);
    if let Some(login) = login {
        request = request.header(header::PROXY_AUTHORIZATION, login);
    }
    let request = request.body(String::new())?;
    let mut builder = http1::Builder::new();
    let handshake = builder.title_case_headers(true).max_buf_size(HEAD_MAX).handshake(stream);
    let (mut sender, connection) = handshake.await?;
    let answered = async {
        match sender.send_request(request).await?.status() {
            StatusCode::OK => Ok(()),
            StatusCode::PROXY_AUTHENTICATION_REQUIRED => Err(TunnelError::Login),
            status => Err(TunnelError::Refused(status)),
        }
    };
    let ((), connection) = try_join(answered, connection.without_shutdown().err_into()).await?;
    Ok(connection.io)
}

#[cfg(test)]
mod tests {
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

    use super::*;

    const REQUEST: &[u8] =
        b"CONNECT [::1]:443 HTTP/1.1\r\nHost: [::1]:443\r\nProxy-Authorization: Basic YTpi\r\n\r\n";

    /// Returns the tunnel, and the proxy's end of it.
    async fn ask(answer: &str) -> Result<[DuplexStream; 2], String> {
        let (client, mut proxy) = duplex(4 * HEAD_MAX);
        let serve = async {
            let mut request = [0; REQUEST.len()];
            proxy.read_exact(&mut request).await.unwrap();
            assert_eq!(request, REQUEST);
            proxy.write_all(answer.as_bytes()).await.unwrap();
            if answer.is_empty() || answer.starts_with("HTTP/1.0 403") {
                proxy.shutdown().await.unwrap();
            }
        };
        let asking = tunnel(TokioIo::new(client), "[::1]:443", Some(b"Basic YTpi"));
        let (opened, ()) = tokio::join!(asking, serve);
        Ok([opened.map_err(|error| error.to_string())?.into_inner(), proxy])
    }

    #[tokio::test]
    async fn accepted_tunnel_carries_bytes_in_both_directions() {
        for answer in [
            "HTTP/1.1 200 Connection established\r\n\r\n",
            "HTTP/1.0 200 OK\r\n\r\n",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
            "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 7\r\n\r\n",
        ] {
            let [mut client, mut proxy] = ask(answer).await.unwrap();
            client.write_u8(1).await.unwrap();
            assert_eq!(proxy.read_u8().await.unwrap(), 1, "{answer}");
            proxy.write_u8(2).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), 2, "{answer}");
        }
    }

    #[tokio::test]
    async fn refusal_is_named_without_waiting_for_its_body() {
        let endless = format!("HTTP/1.1 200 OK\r\nVia: {}", "x".repeat(2 * HEAD_MAX));
        for (answer, expected) in [
            ("HTTP/1.0 403 No\r\n\r\n<html>", "it answers 403 Forbidden"),
            ("HTTP/1.0 403 No\r\nContent-Length: 99\r\n\r\n<", "it answers 403 Forbidden"),
            ("HTTP/1.1 502 No\r\nContent-Length: 99\r\n\r\n", "it answers 502 Bad Gateway"),
            ("HTTP/1.1 407 No\r\nContent-Length: 0\r\n\r\n", "proxy authorization required"),
            ("SSH-2.0-OpenSSH\r\n", "invalid HTTP version"),
            ("", "connection closed"),
            (&endless, "too large"),
        ] {
            let error = ask(answer).await.unwrap_err();
            assert!(error.contains(expected), "{answer:.40}: {error}");
        }
    }
}
