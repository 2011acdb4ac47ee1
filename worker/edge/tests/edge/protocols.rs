//! TLS, HTTP/2, gRPC, streams and WebSocket.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use rustls::pki_types::pem::PemObject;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, UnixListener},
    sync::mpsc,
};
use tokio_stream::wrappers::ReceiverStream;
use weft_edge::Certificate;

use crate::fixture::*;

#[tokio::test]
async fn server_name_selects_the_certificate() {
    let mut edge = Edge::start(&[]).await;
    let (renewed, wildcard) = (certificate("a.test"), certificate("*.b.test"));
    let both = format!("{}{}", wildcard.key, wildcard.chain).replace('\n', "\r\n");
    let mismatched = Certificate { key: renewed.key.clone(), ..certificate("c.test") };
    let combined = Certificate { chain: both.clone(), key: both, ..wildcard.clone() };
    assert!(tls("a.test", &renewed, "h2").await.is_err());
    edge.config.certificates = vec![mismatched.clone(), renewed.clone(), combined];
    has(&edge.apply().await.unusable["c.test"], "does not belong");
    tls("A.test", &renewed, "h2").await.unwrap();
    tls("x.b.test", &wildcard, "http/1.1").await.unwrap();
    has(&tls("c.test", &mismatched, "h2").await.unwrap_err().to_string(), "alert");
}

#[tokio::test]
async fn nodes_reach_the_cluster_port_with_their_own_tls() {
    let mut edge = Edge::start(&[]).await;
    let (listener, own) = (UnixListener::bind("\0cluster").unwrap(), certificate("weft-manager"));
    assert!(tls("weft-manager", &own, "h2").await.is_err());
    edge.config.cluster = Some("cluster".into());
    edge.apply().await;
    let chain = vec![PemObject::from_pem_slice(own.chain.as_bytes()).unwrap()];
    let key = PemObject::from_pem_slice(own.key.as_bytes()).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key);
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
    tokio::spawn(async move {
        let (mut stream, mut line) = (BufReader::new(listener.accept().await?.0), String::new());
        stream.read_line(&mut line).await?;
        let mut stream = acceptor.accept(stream).await?;
        stream.write_all(line.as_bytes()).await?;
        stream.shutdown().await
    });
    let stream = soon(tls("weft-manager", &own, "h2")).await.unwrap();
    assert_eq!(format!("{}\n", stream.get_ref().0.local_addr().unwrap()), rest(stream).await);
}

/// cloudflare/pingora#892
#[tokio::test]
async fn http2_becomes_http1_with_one_line_of_cookies() {
    let edge = Edge::start(&[]).await;
    let mut request = request("/x?y");
    for cookie in ["a=1", "b=2"] {
        request.headers_mut().append("cookie", cookie.parse().unwrap());
    }
    let seen = body(edge.http2().await.send_request(request).await.unwrap()).await;
    for part in ["a POST /x?y\n", "\nhost: a.test\n", "cookie: a=1; b=2\n", "proto: https\n"] {
        has(&seen, part);
    }
}

#[tokio::test]
async fn bodies_stream_in_both_directions_and_grpc_keeps_trailers() {
    let edge = Edge::start(&[]).await;
    for (http2, kind) in [(false, "text/plain"), (true, "text/plain"), (true, "application/grpc")] {
        let (pieces, upload) = mpsc::channel(1);
        let mut request =
            request("/echo").map(|_| StreamBody::new(ReceiverStream::new(upload)).boxed());
        request.headers_mut().insert("content-type", kind.parse().unwrap());
        let response = match http2 {
            true => soon(edge.http2().await.send_request(request)).await,
            false => soon(http1().await.send_request(request)).await,
        };
        let mut body = response.unwrap().into_body();
        for piece in ["1", "2"] {
            pieces.send(Ok(Frame::data(Bytes::from(piece)))).await.unwrap();
            assert_eq!(soon(body.frame()).await.unwrap().unwrap().into_data().unwrap(), piece);
        }
        pieces.send(Ok(Frame::data(vec![7; 3 << 20].into()))).await.unwrap();
        drop(pieces);
        let end = soon(body.collect()).await.unwrap();
        assert_eq!(
            end.trailers().is_some_and(|it| it["grpc-status"] == "7"),
            kind.ends_with("grpc")
        );
        assert!(end.to_bytes() == vec![7; 3 << 20]);
    }
}

/// Firefox sends two values in `Connection`: traefik/traefik#7853.
#[tokio::test]
async fn websockets_outlive_replacements_but_not_a_stop() {
    let mut edge = Edge::start(&[]).await;
    let head = "GET /socket HTTP/1.1\nHost: a.test\nConnection: keep-alive, Upgrade\nUpgrade:";
    has(&rest(send(&format!("{head} h2c\nConnection: close\n\n")).await).await, "502 Bad Gateway");
    let mut socket = BufReader::new(send(&format!("{head} websocket\n\n!")).await);
    let mut answer = Vec::new();
    soon(socket.read_until(b'!', &mut answer)).await.unwrap();
    has(&String::from_utf8(answer).unwrap(), "101 Switching Protocols\r\nUpgrade: websocket");
    let old = [edge.replace().await, edge.replace().await];
    socket.write_u8(7).await.unwrap();
    assert_eq!(soon(socket.read_u8()).await.unwrap(), 7);
    edge.client.stop().await.unwrap();
    for mut process in old {
        assert!(soon(process.wait()).await.unwrap().success());
    }
}

#[tokio::test]
async fn clients_can_tell_a_complete_response_from_one_that_is_cut_off() {
    let mut edge = Edge::start(&[]).await;
    let task = TcpListener::bind("127.0.0.1:0").await.unwrap();
    edge.config.routes[0].tasks = vec![task.local_addr().unwrap()];
    edge.apply().await;
    for (answer, complete) in [
        ("HTTP/1.0 200 OK\r\n\r\nhi", true),
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n", false),
        ("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nhi", false),
    ] {
        let response = http1().await.send_request(request("/"));
        let (mut stream, _) = soon(task.accept()).await.unwrap();
        stream.read_u8().await.unwrap();
        stream.write_all(answer.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        assert_eq!(
            soon(async { response.await?.collect().await }).await.is_ok(),
            complete,
            "{answer}"
        );
    }
}
