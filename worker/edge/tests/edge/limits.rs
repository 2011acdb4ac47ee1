//! Clients that are slow, or many.

use std::{sync::atomic::Ordering::SeqCst, time::Duration};

use tokio::{
    io::AsyncWriteExt,
    net::{TcpSocket, TcpStream},
};

use crate::fixture::*;

#[tokio::test]
async fn slow_clients_are_dropped_but_slow_tasks_are_not() {
    let edge = Edge::start(&["IMPATIENT"]).await;
    let patient = send("GET /wait HTTP/1.0\nHost: a.test\n\n").await;
    let _silent = (send("").await, TcpStream::connect("127.0.0.1:443").await.unwrap());
    let _idle = send("GET / HTTP/1.1\nHost: a.test\n\n").await;
    let _deaf = send("GET /endless HTTP/1.1\nHost: a.test\n\n").await;
    let _without_window = edge.http2().await.send_request(request("/endless")).await.unwrap();
    let upload = "POST / HTTP/1.1\nHost: a.test\nContent-Length: 99999\n\n";
    for start in ["GET / HTTP/1.1\nA: ", upload] {
        let mut dripping = send(start).await;
        tokio::spawn(async move {
            while dripping.write_u8(b'a').await.is_ok() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
    }
    has(&rest(send(upload).await).await, "408 Request Timeout");
    until(async || edge.client.status().await.unwrap().connections == 1).await;
    until(async || edge.task.open.load(SeqCst) == 1).await;
    edge.task.release.notify_one();
    has(&rest(patient).await, "200 OK");
}

#[tokio::test]
async fn one_client_cannot_take_all_connections() {
    let edge = Edge::start(&["CROWDED"]).await;
    let from = async |last: u8| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, last], 0).into()).unwrap();
        socket.connect(([127, 0, 0, 1], 80).into()).await.unwrap()
    };
    let greedy = [from(1).await, from(1).await];
    assert_eq!(get("a.test", "/").await, "");
    let others = [from(2).await, from(3).await];
    assert_eq!(rest(from(4).await).await, "");
    assert_eq!(edge.client.status().await.unwrap().connections, 4);
    drop(greedy);
    until(async || get("a.test", "/").await.contains("200 OK")).await;
    drop(others);
}

#[tokio::test]
async fn streams_are_limited_and_end_with_their_client() {
    let edge = Edge::start(&[]).await;
    let mut client = edge.http2().await;
    body(client.send_request(request("/")).await.unwrap()).await;
    let waiting = Vec::from_iter((0..140).map(|_| client.send_request(request("/wait"))));
    until(async || edge.task.requests.load(SeqCst) > 128).await;
    has(&get("a.test", "/").await, "200 OK");
    assert_eq!(edge.task.requests.load(SeqCst), 1 + 128 + 1);
    drop(waiting);
    until(async || edge.task.open.load(SeqCst) == 0).await;
}
