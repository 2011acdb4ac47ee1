//! A connection to Docker's Engine API.

use anyhow::{Result, ensure};
use http_body_util::BodyExt as _;
use hyper::{Request, client::conn::http1};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::{net::UnixStream, sync::Mutex};

pub struct Engine(Mutex<http1::SendRequest<String>>);

impl Engine {
    pub async fn connect(socket: &str) -> Result<Self> {
        let (sender, connection) =
            http1::handshake(TokioIo::new(UnixStream::connect(socket).await?)).await?;
        tokio::spawn(connection);
        Ok(Self(Mutex::new(sender)))
    }

    pub async fn call(&self, method: &str, path: &str, body: String) -> Result<Value> {
        let request = Request::builder().method(method).uri(path).header("host", "docker");
        let request = request.header("content-type", "application/json").body(body)?;
        let mut sender = self.0.lock().await;
        sender.ready().await?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        ensure!(head.status.is_success(), "{method} {path}: {body:?}");
        Ok(serde_json::from_slice(&body).unwrap_or_default())
    }
}
