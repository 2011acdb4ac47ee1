//! Unit tests of the registry client.

use http::uri::Scheme;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::*;

async fn answer(listener: &TcpListener, text: &str) -> String {
    answer_on(listener.accept().await.unwrap().0, text).await
}

async fn answer_on(mut stream: TcpStream, text: &str) -> String {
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

fn shared(proxy: &str) -> Arc<Shared> {
    let settings = Settings { certificates: "/nonexistent".into(), ..Settings::default() };
    let (roots, rate_limits) = Default::default();
    let proxies = Proxies::new(|name| (name == "ALL_PROXY").then(|| proxy.to_owned()));
    Arc::new(Shared { settings, proxies, roots, rate_limits })
}

#[tokio::test]
async fn registry_is_used_if_the_mirror_fails() {
    let ((first, mirror), (second, registry)) = (listen().await, listen().await);
    let repository = Repository {
        name: "a:1".parse().unwrap(),
        mirrors: vec![Endpoint::mirror(
            shared(""),
            &format!("http://{mirror}/p/").parse().unwrap(),
        )],
        registry: Endpoint::new(shared(""), &registry, Some(Scheme::HTTP), None),
        is_plugin: false,
    };
    let digest = crate::digest::Digest::of(b"{}");
    let found = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}";
    let missing = "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
    let (manifest, asked, next) =
        tokio::join!(repository.manifest(digest), answer(&first, missing), answer(&second, found));
    assert_eq!(manifest.unwrap().bytes, "{}");
    assert!(asked.starts_with("GET /p/v2/library/a/manifests/sha256:"), "{asked}");
    assert!(next.starts_with("GET /v2/library/a/manifests/sha256:"), "{next}");
}

#[tokio::test]
async fn requests_go_through_a_socks_proxy() {
    let (listener, address) = listen().await;
    let shared = shared(&format!("socks5://{address}"));
    let plain = Endpoint::new(shared, "registry.invalid", Some(Scheme::HTTP), None);
    let request = endpoint::Call::new(http::Method::GET, "/v2/".into(), "", "");
    let proxy = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let (mut greeting, mut target) = ([0; 3], [0; 23]);
        stream.read_exact(&mut greeting).await.unwrap();
        stream.write_all(&[5, 0]).await.unwrap();
        stream.read_exact(&mut target).await.unwrap();
        stream.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await.unwrap();
        (target, answer_on(stream, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await)
    };
    let (answered, (target, head)) = tokio::join!(plain.send(&request), proxy);
    assert!(answered.is_ok());
    assert!(target.ends_with(b"registry.invalid\x00\x50"), "{target:?}");
    assert!(head.starts_with("GET /v2/ HTTP/1.1\r\n"), "{head}");
}

#[tokio::test]
async fn requests_go_through_the_proxy() {
    let (listener, address) = listen().await;
    let proxy = format!("http://ann:pw@{address}");
    let shared = shared(&proxy);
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
    let error = answered.unwrap_err().to_string();
    assert!(error.contains(&format!("through the proxy {address}: ")), "{error}");
    assert!(error.contains("it answers 403 Forbidden"), "{error}");
    assert!(!error.contains("pw"), "{error}");
    assert!(head.starts_with("CONNECT registry.invalid:443 HTTP/1.1\r\n"), "{head}");
    assert!(head.contains(login), "{head}");
}

#[tokio::test]
async fn proxy_that_wants_a_login_is_named() {
    let (listener, address) = listen().await;
    let text = "HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n";
    for scheme in [Scheme::HTTP, Scheme::HTTPS] {
        let shared = shared(&format!("http://ann:s3cret@{address}"));
        let registry = Endpoint::new(shared, "registry.invalid", Some(scheme), None);
        let request = endpoint::Call::new(http::Method::GET, "/v2/".into(), "", "");
        let (answered, _) = tokio::join!(registry.send(&request), answer(&listener, text));
        let error = answered.unwrap_err().to_string();
        assert!(error.contains(&format!("through the proxy {address}: ")), "{error}");
        assert!(error.contains("authorization required") && !error.contains("s3cret"), "{error}");
    }
}

#[test]
fn mirror_must_be_a_url_without_login_and_query() {
    assert!(mirror("https://a.example:5000/").is_ok() && mirror("http://a.example/path").is_ok());
    assert_eq!(mirror("a.example:5000").unwrap(), "https://a.example:5000");
    for wrong in
        ["a example", "https://a.example/?k=pw", "ftp://a.example", "https://u:pw@a.example", ""]
    {
        let error = mirror(wrong).unwrap_err().to_string();
        assert!(!error.contains("pw"), "{error}");
    }
}
