//! Tasks and processes come and go.

use std::{cell::Cell, fs, os::unix::fs::PermissionsExt, sync::atomic::Ordering::SeqCst};

use tokio::net::{TcpListener, UnixStream};
use weft_edge::{ClientError, Options, SOCKET};

use crate::{fixture::*, task::Task};

/// The task closes no idle connection here. If it did so first, requests would fail:
/// caddyserver/caddy#6452.
#[tokio::test]
async fn connections_to_tasks_are_reused_and_closed_when_idle() {
    let edge = Edge::start(&[]).await;
    for _ in 0..40 {
        has(&get("a.test", "/").await, "200 OK");
        edge.apply().await;
    }
    assert!(edge.task.accepted.load(SeqCst) < 30);
    until(async || edge.task.open.load(SeqCst) == 0).await;
}

#[tokio::test]
async fn removed_task_finishes_its_requests_and_keeps_no_connection() {
    let mut edge = Edge::start(&[]).await;
    let (b, mut client) = (Task::start("b").await, edge.http2().await);
    let mut call = request("/wait");
    call.headers_mut().insert("content-type", "application/grpc+proto".parse().unwrap());
    let slow = [client.send_request(request("/wait")), client.send_request(call)];
    until(async || edge.task.requests.load(SeqCst) == 2).await;
    has(&get("a.test", "/").await, "a GET");
    edge.config.routes[0].tasks = vec![b.address];
    edge.apply().await;
    has(&body(client.send_request(request("/")).await.unwrap()).await, "b POST");
    until(async || edge.task.open.load(SeqCst) == 2).await;
    edge.task.release.notify_waiters();
    for response in slow {
        has(&body(response.await.unwrap()).await, "a POST");
    }
    until(async || edge.task.open.load(SeqCst) == 0).await;
}

#[tokio::test]
async fn no_request_fails_while_the_process_is_replaced() {
    let mut edge = Edge::start(&[]).await;
    let (done, answered) = (Cell::new(false), Cell::new(0));
    let keeping = async || {
        let mut client = http1().await;
        while !done.get() {
            client.ready().await.unwrap();
            let response = client.send_request(request("/")).await.unwrap();
            let closes = response.headers().contains_key("connection");
            has(&body(response).await, "a POST");
            if closes {
                client = http1().await;
            }
            answered.set(answered.get() + 1);
        }
    };
    let connecting = async || {
        while !done.get() {
            has(&get("a.test", "/").await, "a GET");
        }
    };
    let replace = async {
        for _ in 0..5 {
            let mut client = edge.http2().await;
            let slow = client.send_request(request("/wait"));
            client.send_request(request("/")).await.unwrap();
            let before = answered.get();
            until(async || answered.get() > before + 50).await;
            let mut old = edge.replace().await;
            edge.task.release.notify_one();
            has(&body(slow.await.unwrap()).await, "a POST");
            assert!(soon(old.wait()).await.unwrap().success());
        }
        done.set(true);
    };
    tokio::join!(keeping(), keeping(), connecting(), connecting(), replace);
    let control = UnixStream::connect(edge.options.run_dir.join(SOCKET)).await.unwrap();
    assert_eq!(control.peer_cred().unwrap().pid(), edge.process.id().map(u32::cast_signed));
}

#[tokio::test]
async fn successor_that_fails_changes_nothing() {
    let edge = Edge::start(&[]).await;
    let options = Options { http: edge.task.address, ..edge.options.clone() };
    let error = String::from_utf8(command(&options).output().await.unwrap().stderr).unwrap();
    has(&error, &format!("failed to listen on {}: Address already in use", options.http));
    assert_eq!(Some(edge.apply().await.pid), edge.process.id());
    has(&get("a.test", "/").await, "200 OK");
}

#[tokio::test]
async fn clients_wait_for_the_configuration_after_a_crash_and_stop_frees_the_ports() {
    let mut edge = Edge::start(&[]).await;
    edge.process.kill().await.unwrap();
    assert!(matches!(edge.client.status().await, Err(ClientError::NotRunning)));
    edge.replace().await;
    let early = send("GET / HTTP/1.0\nHost: a.test\n\n").await;
    assert!(!edge.client.status().await.unwrap().configured);
    edge.apply().await;
    has(&rest(early).await, "200 OK");
    edge.client.stop().await.unwrap();
    TcpListener::bind("0.0.0.0:443").await.unwrap();
    assert!(soon(edge.process.wait()).await.unwrap().success());
}

#[tokio::test]
async fn no_thread_has_root_or_files() {
    let edge = Edge::start(&[]).await;
    for thread in fs::read_dir(format!("/proc/{}/task", edge.process.id().unwrap())).unwrap() {
        let thread = thread.unwrap().path();
        let status = fs::read_to_string(thread.join("status")).unwrap();
        for line in ["Uid:\t65533\t65533\t65533", "CapPrm:\t0000000000000000", "NoNewPrivs:\t1"] {
            has(&status, line);
        }
        has(&fs::read_link(thread.join("root")).unwrap().to_string_lossy(), "(deleted)");
    }
    let socket = fs::metadata(edge.options.run_dir.join(SOCKET)).unwrap();
    assert_eq!(socket.permissions().mode() & 0o777, 0o600);
}
