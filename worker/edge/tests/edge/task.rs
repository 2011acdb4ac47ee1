//! A server in the role of a task. The path selects what it does.

use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, StreamBody, combinators::BoxBody};
use hyper::{
    body::{Frame, Incoming},
    service::service_fn,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto::Builder,
};
use tokio::{net::TcpListener, sync::Notify};

type Error = Box<dyn std::error::Error + Send + Sync>;
pub type Body = BoxBody<Bytes, Error>;

pub fn text(text: impl Into<String>) -> Body {
    text.into().map_err(Error::from).boxed()
}

pub struct Task {
    pub address: SocketAddr,
    name: &'static str,
    pub accepted: AtomicUsize,
    pub open: AtomicUsize,
    pub requests: AtomicUsize,
    /// Lets a request for `/wait` go on.
    pub release: Notify,
}

impl Task {
    pub async fn start(name: &'static str) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let ([accepted, open, requests], release) = ([0; 3].map(AtomicUsize::new), Notify::new());
        let task = Arc::new(Self { address, name, accepted, open, requests, release });
        tokio::spawn(Arc::clone(&task).accept(listener));
        task
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            stream.set_nodelay(true).unwrap();
            self.accepted.fetch_add(1, SeqCst);
            self.open.fetch_add(1, SeqCst);
            let task = Arc::clone(&self);
            tokio::spawn(async move {
                let service = service_fn(|request| Arc::clone(&task).answer(request));
                let http = Builder::new(TokioExecutor::new());
                let _ = http.serve_connection_with_upgrades(TokioIo::new(stream), service).await;
                task.open.fetch_sub(1, SeqCst);
            });
        }
    }

    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Body>, Error> {
        self.requests.fetch_add(1, SeqCst);
        match request.uri().path() {
            "/crash" => return Err("crashed".into()),
            "/wait" => self.release.notified().await,
            "/echo" => {
                let status = HeaderMap::from_iter([("grpc-status".parse()?, 7.into())]);
                let body = request.into_body().with_trailers(std::future::ready(Some(Ok(status))));
                return Ok(Response::new(body.map_err(Error::from).boxed()));
            }
            "/endless" => {
                let piece = || Ok::<_, Infallible>(Frame::data(Bytes::from_static(&[0; 16384])));
                let body = StreamBody::new(tokio_stream::iter(std::iter::repeat_with(piece)));
                return Ok(Response::new(body.map_err(Error::from).boxed()));
            }
            "/socket" => {
                tokio::spawn(async {
                    let socket = TokioIo::new(hyper::upgrade::on(request).await.ok()?);
                    let (mut from, mut to) = tokio::io::split(socket);
                    tokio::io::copy(&mut from, &mut to).await.ok()
                });
                let response = Response::builder().status(101).header("upgrade", "websocket");
                return Ok(response.header("connection", "upgrade").body(text(""))?);
            }
            _ => {}
        }
        let mut seen = format!("{} {} {}\n", self.name, request.method(), request.uri());
        for (name, value) in request.headers() {
            seen += &format!("{name}: {}\n", value.to_str()?);
        }
        seen += std::str::from_utf8(&request.collect().await?.to_bytes())?;
        Ok(Response::new(text(seen)))
    }
}
