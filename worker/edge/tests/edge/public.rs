//! Guards, redirects, trusted proxies, counts, and tasks that hang up early.

use sha2::{Digest as _, Sha256};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};
use weft_edge::{Guard, Passwords, Route, Selection};

use crate::fixture::{Edge, get, has, rest, route, send};

async fn get_with(path: &str, headers: &str) -> String {
    rest(
        send(&format!("GET {path} HTTP/1.1\nHost: a.test\nConnection: close\n{headers}\n\n")).await,
    )
    .await
}

#[tokio::test]
async fn guard_goes_by_the_client_behind_trusted_proxies() {
    let mut edge = Edge::start(&[]).await;
    let guard = Guard {
        tasks: vec![edge.task.address],
        allow: vec!["192.0.2.0/24".parse().unwrap()],
        passwords: Some(Passwords {
            salt: "s".into(),
            hashes: vec![Sha256::digest("sme:pw").into()],
        }),
    };
    let admin =
        Route { guard: Some(guard), redirect: true, ..route("a.test", "/admin", &edge.task) };
    edge.config.routes.push(Route { tasks: Vec::new(), ..admin });
    edge.apply().await;
    let headers = |hops, login| {
        format!("X-Forwarded-Proto: https\nX-Forwarded-For: {hops}\nAuthorization: Basic {login}")
    };
    has(&get_with("/admin", &headers("192.0.2.7", "bWU6cHc=")).await, "308");

    edge.config.trusted_proxies.push("127.0.0.0/8".parse().unwrap());
    edge.apply().await;
    for (path, hops, login, answer) in [
        ("/admin", "192.0.2.7, 203.0.113.1", "bWU6cHc=", "403"),
        ("/admin", "192.0.2.7, unknown", "bWU6cHc=", "403"),
        ("/admin", "192.0.2.7", "bWU6", "Www-Authenticate: Basic"),
        ("/ADMIN/x", "192.0.2.7", "", "401"),
        ("/admin?token=1", "203.0.113.1, 192.0.2.7:4711, 127.0.0.9", "bWU6cHc=", "200 OK"),
    ] {
        let response = get_with(path, &headers(hops, login)).await;
        has(&response, answer);
        assert!(!response.contains("bWU6"), "{response}");
    }
    let counts = edge.client.counts().await.unwrap();
    let admin = counts.iter().find(|it| it.route == "a.test/admin").unwrap();
    assert_eq!(admin.total.classes, [0, 1, 1, 4, 0]);
    let last = edge.client.requests(Selection { tail: 1, ..Selection::default() }).await.unwrap();
    assert_eq!(format!("{} {}", last[0].client, last[0].line), "192.0.2.7 GET /admin");
}

#[tokio::test]
async fn redirect_keeps_the_rest_of_the_url() {
    let mut edge = Edge::start(&[]).await;
    let location = Some("https://b.test/new".to_owned());
    edge.config.routes.push(Route { location, ..route("a.test", "/old", &edge.task) });
    edge.apply().await;
    has(&get("a.test", "/old/x/?q=1").await, "Location: https://b.test/new/x/?q=1\r");
    has(&get("a.test", "/old").await, "Location: https://b.test/new\r");
}

#[tokio::test]
async fn refused_connection_counts_against_its_task_only() {
    let mut edge = Edge::start(&[]).await;
    edge.config.routes[0].tasks.insert(0, "127.0.0.1:9".parse().unwrap());
    edge.apply().await;
    has(&get("a.test", "/").await, "200 OK");
    let counts = &edge.client.counts().await.unwrap()[0];
    assert_eq!((counts.total.classes[4], counts.tasks["127.0.0.1:9"].classes[4]), (0, 1));
}

#[tokio::test]
async fn task_may_hang_up_on_an_idle_connection_and_on_an_upload() {
    let mut edge = Edge::start(&[]).await;
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    edge.config.routes[0].tasks = vec![server.local_addr().unwrap()];
    edge.apply().await;
    // The server answers once, and closes the connection when more arrives.
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = server.accept().await {
            tokio::spawn(async move {
                assert!(stream.read(&mut [0; 4096]).await? > 0);
                stream
                    .write_all(b"HTTP/1.1 413 No\r\nX-A : b\r\nContent-Length: 0\r\n\r\n")
                    .await?;
                stream.read_u8().await
            });
        }
    });
    for _ in 0..10 {
        let head = "PUT / HTTP/1.1\nHost: a.test\nConnection: close\nContent-Length: 20000000\n\n";
        let mut client = send(head).await;
        client.write_all(&vec![0; 20_000_000]).await.unwrap();
        has(&rest(client).await, "413");
    }
    for _ in 0..5 {
        has(&get("a.test", "/").await, "X-A: b");
    }
}
