//! A running edge, and its clients.

use std::{io, sync::Arc, time::Duration};

use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::{
    body::Incoming,
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use nix::sched::{CloneFlags, unshare};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    process::{Child, Command},
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use weft_edge::{Certificate, Client, Config, Options, Route, Status};

use crate::task::{Body, Task, text};

pub struct Edge {
    pub process: Child,
    pub client: Client,
    pub config: Config,
    pub options: Options,
    /// Serves `a.test`.
    pub task: Arc<Task>,
    _dir: tempfile::TempDir,
}

impl Edge {
    /// Moves the thread into a new network namespace. `variables` are those of `helper.rs`.
    pub async fn start(variables: &[&str]) -> Self {
        unshare(CloneFlags::CLONE_NEWNET).expect("these tests need root");
        assert!(
            Command::new("ip").args(["link", "set", "lo", "up"]).status().await.unwrap().success()
        );
        let dir = tempfile::tempdir().unwrap();
        let [http, https] = ["[::]:80", "[::]:443"].map(|address| address.parse().unwrap());
        let options = Options { run_dir: dir.path().into(), http, https };
        let process = command(&options).envs(variables.iter().map(|it| (it, "1"))).spawn().unwrap();
        let task = Task::start("a").await;
        let (routes, certificates) =
            (vec![route("a.test", "", &task)], vec![certificate("a.test")]);
        let config = Config { routes, certificates, ..Config::default() };
        let edge =
            Self { process, client: Client::new(dir.path()), config, options, task, _dir: dir };
        edge.started().await;
        edge.apply().await;
        edge
    }

    async fn started(&self) {
        until(async || self.client.status().await.ok().map(|it| it.pid) == self.process.id()).await;
    }

    /// Returns the old process.
    pub async fn replace(&mut self) -> Child {
        let old = std::mem::replace(&mut self.process, command(&self.options).spawn().unwrap());
        self.started().await;
        old
    }

    pub async fn apply(&self) -> Status {
        self.client.set(&self.config).await.unwrap()
    }

    pub async fn http2(&self) -> http2::SendRequest<Body> {
        let stream = tls("a.test", &self.config.certificates[0], "h2").await.unwrap();
        let (sender, connection) =
            http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        sender
    }
}

pub fn command(options: &Options) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weft-edge-test-helper"));
    command.args(options.arguments()).kill_on_drop(true);
    command
}

pub fn route(host: &str, path: &str, task: &Task) -> Route {
    Route { host: host.into(), path: path.into(), tasks: vec![task.address], ..Route::default() }
}

pub fn certificate(host: &str) -> Certificate {
    let made = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
    Certificate {
        hosts: vec![host.into()],
        chain: made.cert.pem(),
        key: made.signing_key.serialize_pem(),
    }
}

pub async fn tls(
    name: &str,
    trusted: &Certificate,
    protocol: &str,
) -> io::Result<TlsStream<TcpStream>> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(trusted.chain.as_bytes()).unwrap()).unwrap();
    let mut config = rustls::ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    // The others make the hello as long as one with post-quantum keys, which takes several reads.
    config.alpn_protocols = [vec![protocol.into()], vec![vec![b'x'; 250]; 20]].concat();
    let stream = TcpStream::connect("127.0.0.1:443").await?;
    stream.set_nodelay(true)?;
    TlsConnector::from(Arc::new(config)).connect(name.to_owned().try_into().unwrap(), stream).await
}

pub async fn http1() -> http1::SendRequest<Body> {
    let (sender, connection) = http1::handshake(TokioIo::new(send("").await)).await.unwrap();
    tokio::spawn(connection);
    sender
}

pub fn request(path: &str) -> Request<Body> {
    Request::post(format!("https://a.test{path}")).body(text("")).unwrap()
}

pub async fn body(response: Response<Incoming>) -> String {
    String::from_utf8(soon(response.collect()).await.unwrap().to_bytes().into()).unwrap()
}

/// Sends `text` to port 80, with CRLF for each LF.
pub async fn send(text: &str) -> TcpStream {
    let mut stream = TcpStream::connect("127.0.0.1:80").await.unwrap();
    // The edge may refuse it before its end.
    let _ = stream.write_all(text.replace('\n', "\r\n").as_bytes()).await;
    stream
}

/// Reads until the edge closes or resets the connection.
pub async fn rest(mut stream: impl AsyncRead + Unpin) -> String {
    let mut bytes = Vec::new();
    let _ = soon(stream.read_to_end(&mut bytes)).await;
    String::from_utf8_lossy(&bytes).into()
}

pub async fn get(host: &str, path: &str) -> String {
    rest(send(&format!("GET {path} HTTP/1.1\nHost: {host}\nConnection: close\n\n")).await).await
}

#[track_caller]
pub fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

pub async fn soon<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), work).await.expect("it never happened")
}

pub async fn until(condition: impl AsyncFn() -> bool) {
    soon(async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

#[expect(deprecated, reason = "the other provider, aws-lc-rs, is banned: see deny.toml")]
pub fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
