//! Unit tests of the registry client.

use http::uri::Scheme;
use hyper_util::client::proxy::matcher::Matcher;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::*;
use crate::digest::Digest;

/// Answers one request and returns its headers.
async fn answer(listener: &TcpListener, text: &str) -> String {
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    stream.write_all(text.as_bytes()).await.unwrap();
    String::from_utf8(head).unwrap()
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

fn shared(proxies: Matcher) -> Arc<Shared> {
    let settings = Settings { certificates: "/nonexistent".into(), ..Settings::default() };
    let (roots, rate_limits) = Default::default();
    Arc::new(Shared { settings, proxies: Proxies::new(proxies), roots, rate_limits })
}

#[tokio::test]
async fn registry_is_used_if_the_mirror_fails() {
    let ((first, mirror), (second, registry)) = (listen().await, listen().await);
    let shared = shared(Matcher::builder().build());
    let endpoint = |host: &str, credentials| {
        Endpoint::new(shared.clone(), host, Some(Scheme::HTTP), credentials)
    };
    let repository = Repository {
        name: "a:1".parse().unwrap(),
        mirrors: vec![endpoint(&mirror, None)],
        registry: endpoint(&registry, None),
    };
    let digest = Digest::of(b"");
    let found = format!("HTTP/1.1 200 OK\r\nDocker-Content-Digest: {digest}\r\n\r\n");
    let missing = "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
    let (resolved, asked, next) =
        tokio::join!(repository.resolve(), answer(&first, missing), answer(&second, &found));
    assert_eq!(resolved, Ok(digest));
    for head in [asked, next] {
        assert!(head.starts_with("HEAD /v2/library/a/manifests/1 HTTP/1.1\r\n"), "{head}");
    }
}

#[tokio::test]
async fn requests_go_through_the_proxy() {
    let (listener, address) = listen().await;
    let proxy = format!("http://ann:pw@{address}");
    let shared = shared(Matcher::builder().all(proxy).build());
    let login = "roxy-Authorization: Basic YW5uOnB3";

    let plain = Endpoint::new(shared.clone(), "registry.invalid", Some(Scheme::HTTP), None);
    let request = endpoint::Call::new(http::Method::GET, "/v2/".into(), "", "");
    let text = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    let (answered, head) = tokio::join!(plain.send(&request), answer(&listener, text));
    assert!(answered.is_ok());
    assert!(head.starts_with("GET http://registry.invalid/v2/ HTTP/1.1\r\n"), "{head}");
    assert!(head.to_lowercase().contains(&login.to_lowercase()), "{head}");

    let secure = Endpoint::new(shared, "registry.invalid", None, None);
    let text = "HTTP/1.1 403 Forbidden\r\n\r\n";
    let (answered, head) = tokio::join!(secure.send(&request), answer(&listener, text));
    assert!(matches!(answered, Err(Error::Connect { .. })));
    assert!(head.starts_with("CONNECT registry.invalid:443 HTTP/1.1\r\n"), "{head}");
    assert!(head.contains(login), "{head}");
}

#[test]
fn mirror_must_be_a_url_without_path_and_login() {
    assert_eq!(
        mirror("https://a.example:5000/").unwrap(),
        (Scheme::HTTPS, "a.example:5000".into())
    );
    for wrong in
        ["a.example", "https://a.example/path", "ftp://a.example", "https://u:p@a.example", ""]
    {
        assert!(mirror(wrong).is_err(), "{wrong}");
    }
}
