//! Entry point for the fuzzer: a client's bytes pass the edge's parser, checks and rewriting, and
//! then a second parser in the role of the task.

use std::{convert::Infallible, future::poll_fn, net::Ipv4Addr, pin::Pin, sync::Arc};

use http::{Request, Response, Version, request::Parts};
use hyper::{
    body::{Body, Incoming},
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncWriteExt, duplex, split};

use crate::{
    BoxError,
    config::{Config, Route},
    connection::HTTP,
    headers::{self, Origin},
    table::Table,
    upload::Upload,
};

/// For each request that was passed on, those that the task found in it.
type Seen = Arc<Mutex<Vec<Vec<Parts>>>>;

/// Panics if a task would see a request that it must not. Returns how many it sees.
pub fn client_sends(bytes: &[u8]) -> usize {
    let seen = Seen::default();
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(async {
        let (client, edge) = duplex(1 << 20);
        let (mut from_edge, mut to_edge) = split(client);
        let service = service_fn(|request| relay(request, Arc::clone(&seen)));
        let send = async {
            to_edge.write_all(bytes).await?;
            // The end of the connection cancels its requests.
            for _ in 0..64 {
                tokio::task::yield_now().await;
            }
            to_edge.shutdown().await
        };
        let receive = async { tokio::io::copy(&mut from_edge, &mut tokio::io::sink()).await };
        let serve = async { HTTP.serve_connection(TokioIo::new(edge), service).await };
        let _ = tokio::join!(send, receive, serve);
    });
    let seen = seen.lock();
    assert!(seen.iter().all(|found| found.len() <= 1), "one request became two: {seen:?}");
    seen.iter().flatten().for_each(judge);
    seen.iter().flatten().count()
}

fn judge(request: &Parts) {
    let values = |wanted: &str| -> Vec<_> {
        let named = request.headers.iter().filter(|it| it.0.as_str().replace('_', "-") == wanted);
        named.map(|(_, value)| value.as_bytes().to_ascii_lowercase()).collect()
    };
    assert_eq!(values("x-forwarded-for"), [b"192.0.2.1"], "{request:?}");
    assert!(matches!(&values("host")[..], [host] if host.starts_with(b"a.test")), "{request:?}");
    assert!(values("content-length").len() + values("transfer-encoding").len() < 2, "{request:?}");
    let path = percent_encoding::percent_decode_str(request.uri.path()).decode_utf8_lossy() + "/";
    assert!(path.starts_with("/api/") && !path.contains("/../"), "{request:?}");
}

async fn relay(mut request: Request<Incoming>, seen: Seen) -> Result<Response<String>, BoxError> {
    let route = Route { host: "a.test".into(), path: "/api".into(), ..Route::default() };
    let table = Table::new(&Config { routes: vec![route], ..Config::default() }, &Table::default());
    let host = headers::check(&request)?;
    table.find(&host.name, request.uri().path())?;
    let origin = Origin::new(Ipv4Addr::new(192, 0, 2, 1).into(), 443, true)?;
    headers::for_task(&mut request, &host, &origin)?;
    if request.version() == Version::HTTP_2 {
        return Ok(Response::default());
    }
    let index = seen.lock().len();
    seen.lock().push(Vec::new());
    let record = service_fn(move |request: Request<Incoming>| {
        let (head, mut body) = request.into_parts();
        seen.lock()[index].push(head);
        async move {
            while let Some(Ok(_)) = poll_fn(|it| Pin::new(&mut body).poll_frame(it)).await {}
            Ok::<_, Infallible>(Response::new(String::new()))
        }
    });
    let (edge, task) = duplex(1 << 20);
    let server = hyper::server::conn::http1::Builder::new();
    tokio::spawn(server.serve_connection(TokioIo::new(task), record));
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(edge)).await?;
    tokio::spawn(connection);
    sender.send_request(request.map(|body| Upload::new(body, None))).await?;
    Ok(Response::default())
}
