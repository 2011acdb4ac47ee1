//! Where requests go, what tasks see of them, and which are refused.

use std::sync::atomic::Ordering::SeqCst;

use crate::{fixture::*, task::Task};

const SEEDS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fuzz/corpus/edge_request");

#[tokio::test]
async fn host_and_longest_path_select_the_route() {
    let mut edge = Edge::start(&[]).await;
    let b = Task::start("b").await;
    edge.config.routes.extend([route("a.test", "/api/", &b), route("*.test", "/", &b)]);
    edge.apply().await;
    for (host, path, answer) in [
        ("A.Test.:80", "/", "a GET /\n"),
        ("a.test", "/api?x=/../", "b GET /api?x=/../\n"),
        ("a.test", "/apis", "a GET"),
        ("a.test", "/%61pi/x", "b GET /%61pi/x\n"),
        ("a.test", "http://a.test?x", "a GET /?x\n"),
        // traefik/traefik#12379
        ("a.test", "/api/https%3A%2F%2Fx%3Fy//z;v", "b GET /api/https%3A%2F%2Fx%3Fy//z;v\n"),
        ("other.test", "/x/..%2Fy", "b GET /x/..%2Fy\n"),
        ("two.labels.test", "/", "404 Not Found"),
        ("test", "/", "404 Not Found"),
    ] {
        has(&get(host, path).await, answer);
    }
    for path in [
        "/api/../x",
        "/api/%2e%2E%2fx",
        "/api/..;/x",
        "//api",
        "/./api",
        "/api%2Fx",
        "/api%5Cx",
        "/api;x",
    ] {
        has(&get("a.test", path).await, "the path is ambiguous");
    }
}

#[tokio::test]
async fn all_but_challenges_is_redirected() {
    let mut edge = Edge::start(&[]).await;
    edge.config.routes[0].redirect = true;
    edge.config.challenges.insert("token".into(), "token.key".into());
    edge.apply().await;
    has(
        &get("a.test:80", "//x?y").await,
        "308 Permanent Redirect\r\nLocation: https://a.test//x?y\r",
    );
    assert!(
        get("a.test", "/.well-known/acme-challenge/token").await.ends_with("\r\n\r\ntoken.key")
    );
    has(&get("b.test", "/.well-known/acme-challenge/other").await, "404 Not Found");
    assert_eq!(edge.http2().await.send_request(request("/")).await.unwrap().status(), 200);
}

#[tokio::test]
async fn forwarded_headers_are_replaced() {
    let _edge = Edge::start(&[]).await;
    let names = "Forwarded X-Forwarded-For X_Forwarded_For X-Forwarded-Prefix X-Real-IP Proxy Hop";
    let forged = names.split(' ').map(|name| format!("{name}: forged\n")).collect::<String>();
    let connection = "Connection: close, hop, host, x-real-ip, content-length";
    let request = format!(
        "GET / HTTP/1.1\nHost: a.test\n{forged}{connection}\nContent-Length: 2\nA_B: c\n\nhi"
    );
    let seen = rest(send(&request).await).await;
    assert!(!seen.contains("forged") && seen.ends_with("\nhi"), "{seen}");
    has(&seen, "forwarded: for=127.0.0.1;proto=http;host=\"a.test\"\n");
    for line in ["host: a.test", "x-forwarded-for: 127.0.0.1", "x-real-ip: 127.0.0.1", "a_b: c"] {
        has(&seen, &format!("\n{line}\n"));
    }
}

#[tokio::test]
async fn ambiguous_requests_end_the_connection() {
    let edge = Edge::start(&[]).await;
    let post = |headers: &str| format!("POST / HTTP/1.1\nHost: a.test\n{headers}");
    for (head, status) in [
        ("GET / HTTP/1.1".into(), 400),
        ("GET / HTTP/1.1\nHost: a.test:80@b.test".into(), 400),
        ("GET http://b.test/ HTTP/1.1\nHost: a.test".into(), 400),
        ("GET a.test HTTP/1.1\nHost: a.test".into(), 400),
        ("CONNECT a.test:80 HTTP/1.1\nHost: a.test:80".into(), 405),
        (post("Host: a.test"), 400),
        (post("Content-Length: 5\nContent-Length: 0"), 400),
        (post("Content-Length: +5"), 400),
        (post("Transfer-Encoding : chunked"), 400),
        (post("Transfer-Encoding: gzip, chunked"), 400),
        (post("Transfer-Encoding: chunked\nTransfer-Encoding: chunked"), 400),
        (post("A: b\n c"), 400),
        (post(&["A: b"; 101].join("\n")), 431),
        (post(&format!("A: {}", "b".repeat(66_000))), 431),
    ] {
        let answer = rest(send(&format!("{head}\n\n0\n\n{}\n", post(""))).await).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{head}: {answer}");
    }
    assert_eq!(edge.task.requests.load(SeqCst), 0);

    let both = post("Content-Length: 40\nTransfer-Encoding: chunked");
    let seen = rest(send(&format!("{both}\n\n0\n\n{}\n", post(""))).await).await;
    assert!(!seen.contains("content-length"), "{seen}");
    assert_eq!(edge.task.requests.load(SeqCst), 1);
}

#[tokio::test]
async fn only_unsent_requests_go_to_another_task() {
    let mut edge = Edge::start(&[]).await;
    let (b, closed) = (Task::start("b").await, "127.0.0.1:1".parse().unwrap());
    edge.config.routes[0].tasks = vec![closed, edge.task.address, b.address];
    edge.apply().await;
    let post = "POST / HTTP/1.0\nHost: a.test\nContent-Length: 5\n\norder";
    has(&rest(send(post).await).await, "\norder");
    has(&get("a.test", "/crash").await, "502 Bad Gateway");
    assert_eq!([&edge.task, &b].map(|task| task.requests.load(SeqCst)), [1, 1]);

    for (tasks, answer) in [(vec![closed], "accepts no connection"), (vec![], "503 Service")] {
        edge.config.routes[0].tasks = tasks;
        edge.apply().await;
        has(&get("a.test", "/").await, answer);
    }
}

#[test]
fn seeds_of_the_fuzzer_reach_the_task() {
    for (name, requests) in [("chunked", 1), ("pipeline", 2), ("http2", 1), ("dots", 0)] {
        let seed = std::fs::read(format!("{SEEDS}/{name}")).unwrap();
        assert_eq!(weft_edge::fuzzing::client_sends(&seed), requests, "{name}");
    }
}

#[test]
fn no_changed_byte_gets_a_request_past_the_checks() {
    for seed in std::fs::read_dir(SEEDS).unwrap() {
        let seed = std::fs::read(seed.unwrap().path()).unwrap();
        for at in 0..seed.len() {
            for byte in *b"\0\n\r /.:1\xff" {
                weft_edge::fuzzing::client_sends(&[&seed[..at], &[byte], &seed[at + 1..]].concat());
            }
        }
    }
}
