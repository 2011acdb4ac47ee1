//! Tests of reading manifests and blobs.

use std::sync::Arc;

use http::{Method, header};
use weft_image::{
    auth::Credentials,
    digest::Digest,
    manifest::{Descriptor, OCI_LAYER, OCI_MANIFEST},
    registry::{Client, Error, MAX_MANIFEST, Repository, Settings},
};
use weft_mock_registry::{certificate_for, self_signed};

use crate::{
    Current as _, client, password,
    server::{IDENTITY, Login, PASSWORD, Quirk, Rules, Server},
    settings,
};

/// Returns bytes that do not compress and differ at each position.
fn content(size: usize) -> Vec<u8> {
    (0..size as u32).flat_map(|n| n.wrapping_mul(2654435761).to_le_bytes()).take(size).collect()
}

async fn download(repository: &Repository, blob: &Descriptor) -> Result<Vec<u8>, Error> {
    let (mut blob, mut all) = (repository.blob(blob), Vec::new());
    while let Some(piece) = blob.next().await? {
        all.extend_from_slice(&piece);
    }
    Ok(all)
}

/// Starts a server with one blob, and downloads it.
async fn fetch(rules: Rules) -> (Server, Result<Vec<u8>, Error>) {
    let server = Server::start(rules).await;
    let blob = server.add_blob("a", OCI_LAYER, content(100_000));
    let repository = client().repository(&server.name("a"), None).unwrap();
    let result = download(&repository, &blob).await;
    (server, result)
}

#[tokio::test]
async fn manifest_is_read_by_tag_and_digest() {
    let server = Server::start(Rules::default()).await;
    let digest = server.add_image("a/b:1", &[]);
    let open = |name: &str| client().repository(&server.name(name), None).unwrap();
    let manifest = open("a/b:1").resolve().await.unwrap();
    assert_eq!(manifest.digest, digest);
    assert_eq!(open("a/b").manifest(digest).await, Ok(manifest));

    let error = open("a/b:2").resolve().await.unwrap_err();
    assert_eq!(error.to_string(), format!("{}/a/b:2 not found in the registry", server.address));
}

#[tokio::test]
async fn large_and_wrong_manifests_are_refused() {
    let server = Server::start(Rules::default()).await;
    server.add_manifest("a:large", OCI_MANIFEST, vec![b' '; MAX_MANIFEST + 1]);
    let wrong = Digest::of(b"wanted");
    server.add_manifest(&format!("a:{wrong}"), OCI_MANIFEST, "other");
    let repository = client().repository(&server.name("a:large"), None).unwrap();
    let error = repository.resolve().await.unwrap_err();
    assert!(matches!(error, Error::TooLarge { limit: MAX_MANIFEST, .. }), "{error}");
    let error = repository.manifest(wrong).await.unwrap_err();
    assert!(
        matches!(error, Error::Digest { found, .. } if found == Digest::of(b"other")),
        "{error}"
    );
}

#[tokio::test]
async fn concurrent_requests_share_one_token() {
    let server = Server::start(Rules { login: Login::Token, ..Rules::default() }).await;
    server.add_image("a:1", &[]);
    let repository = client().repository(&server.name("a:1"), None).unwrap();
    let (one, two) = tokio::join!(repository.resolve(), repository.resolve());
    assert!(one.is_ok() && two.is_ok());
    assert_eq!(server.count(Method::GET, "/token"), 1);
}

#[tokio::test]
async fn private_repository_accepts_all_kinds_of_credentials() {
    let identity = Credentials::IdentityToken(IDENTITY.into());
    for (login, credentials) in [
        (Login::PrivateToken, password(PASSWORD)),
        (Login::PrivateToken, Some(identity)),
        (Login::Basic, password(PASSWORD)),
    ] {
        let server = Server::start(Rules { login, ..Rules::default() }).await;
        let digest = server.add_image("a:1", &[]);
        let name = server.name("a:1");
        let ask = async |credentials: Option<Credentials>| {
            client().repository(&name, credentials).unwrap().current().await
        };
        assert_eq!(ask(credentials).await, Ok(digest), "{login:?}");
        let error = ask(None).await.unwrap_err();
        assert!(matches!(error, Error::Denied { .. }), "{login:?}: {error}");
        let error = ask(password("wrong")).await.unwrap_err();
        assert!(matches!(error, Error::Login { .. }), "{login:?}: {error}");
    }
}

#[tokio::test]
async fn login_returns_an_identity_token_if_there_is_one() {
    let identity = Some(Credentials::IdentityToken(IDENTITY.into()));
    for (rules, expected) in [
        (Rules::with(Login::PrivateToken, &[]), identity.clone()),
        // A wrong password gets 403.
        (Rules::ghcr(), identity),
        (Rules::with(Login::Basic, &[]), None),
        (Rules::default(), None),
    ] {
        let (login, server) = (rules.login, Server::start(rules).await);
        let host = server.address.to_string();
        let good = password(PASSWORD).unwrap();
        assert_eq!(client().login(&host, good).await, Ok(expected), "{login:?}");
        if login != Login::Open {
            let error = client().login(&host, password("wrong").unwrap()).await.unwrap_err();
            assert!(matches!(error, Error::Login { .. }), "{login:?}: {error}");
        }
    }
}

#[tokio::test]
async fn credentials_are_not_sent_to_redirect_targets() {
    let storage = Server::start(Rules::default()).await;
    let blob = storage.add_blob("a", OCI_LAYER, content(1000));
    // A different port counts as another server.
    let address = Some(format!("http://{}", storage.address));
    let rules = Rules { login: Login::Basic, storage: address, ..Rules::default() };
    let server = Server::start(rules).await;
    let repository = client().repository(&server.name("a"), password(PASSWORD)).unwrap();
    assert_eq!(download(&repository, &blob).await, Ok(content(1000)));
    let state = storage.state();
    assert_eq!(state.seen.len(), 1);
    assert!(!state.seen[0].headers.contains_key(header::AUTHORIZATION));
}

#[tokio::test]
async fn busy_and_failing_registries_are_retried() {
    let busy = Rules { busy: 3, retry_after: Some("0"), ..Rules::default() };
    for rules in
        [busy, Rules { busy: 2, ..Rules::default() }, Rules { broken: 3, ..Rules::default() }]
    {
        assert_eq!(fetch(rules).await.1, Ok(content(100_000)));
    }
}

#[tokio::test]
async fn long_rate_limit_fails_at_once() {
    let (server, result) =
        fetch(Rules { busy: 99, retry_after: Some("86400"), ..Rules::default() }).await;
    let error = result.unwrap_err().to_string();
    assert!(error.contains("TOOMANYREQUESTS ?[31m"), "{error:?}");
    assert_eq!(server.count(Method::GET, "/blobs/"), 1);
}

#[tokio::test]
async fn broken_download_is_resumed() {
    let (server, result) = fetch(Rules { cut: Some(30_000), ..Rules::default() }).await;
    assert_eq!(result, Ok(content(100_000)));
    let seen = &server.state().seen;
    let ranges: Vec<_> = seen.iter().filter_map(|seen| seen.header(header::RANGE)).collect();
    assert_eq!(ranges, ["bytes=30000-", "bytes=60000-", "bytes=90000-"]);
}

#[tokio::test]
async fn download_resumes_without_range_support_and_with_unusual_ranges() {
    for rules in [
        Rules { no_ranges: true, ..Rules::default() },
        Rules::with(Login::Open, &[Quirk::RefusedRanges]),
        Rules::with(Login::Open, &[Quirk::RangeWithoutStatus]),
    ] {
        let server = Server::start(Rules { cut: Some(70_000), ..rules }).await;
        let blob = server.add_blob("a", OCI_LAYER, content(100_000));
        let repository = client().repository(&server.name("a"), None).unwrap();
        let (mut stream, mut all) = (repository.blob(&blob), Vec::new());
        while let Some(piece) = stream.next().await.unwrap() {
            all.extend_from_slice(&piece);
            server.state().rules.cut = None;
        }
        assert!(all == content(100_000));
    }
}

#[tokio::test]
async fn digest_decides_if_the_size_is_wrong() {
    let server = Server::start(Rules::default()).await;
    let blob = server.add_blob("a", OCI_LAYER, content(100));
    let repository = client().repository(&server.name("a"), None).unwrap();
    for size in [0, 99, 101] {
        let blob = Descriptor { size, ..blob.clone() };
        assert_eq!(download(&repository, &blob).await, Ok(content(100)), "{size}");
    }
}

#[tokio::test]
async fn damaged_blob_is_detected() {
    let (_server, result) = fetch(Rules { damage: true, ..Rules::default() }).await;
    let error = result.unwrap_err();
    assert!(matches!(error, Error::Digest { .. }), "{error}");
}

#[tokio::test]
async fn unreachable_server_is_not_retried() {
    let server = Server::start(Rules::default()).await;
    let name = server.name("a");
    drop(server);
    let slow = Settings { retry_delay: std::time::Duration::from_secs(3600), ..settings() };
    let error = Client::new(slow).repository(&name, None).unwrap().current().await.unwrap_err();
    assert!(matches!(error, Error::Connect { .. }), "{error}");
    assert!(error.to_string().contains("refused"), "{error}");
}

/// Returns a certificate for `0.0.0.0`. Linux connects this address to the loopback interface, but
/// it is not insecure by default.
fn certificate() -> (String, Arc<rustls::ServerConfig>) {
    certificate_for("0.0.0.0")
}

fn trust(directory: &tempfile::TempDir, host: &str, pem: &str) {
    std::fs::create_dir(directory.path().join(host)).unwrap();
    std::fs::write(directory.path().join(host).join("ca.crt"), pem).unwrap();
}

#[tokio::test]
async fn server_certificate_is_checked_against_the_host_directory() {
    let (pem, tls) = certificate();
    let server = Server::start(Rules { tls: Some(tls), ..Rules::default() }).await;
    let digest = server.add_image("a:1", &[]);
    let host = format!("0.0.0.0:{}", server.address.port());
    let name = format!("{host}/a:1").parse().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let checked = Settings { certificates: directory.path().into(), ..settings() };
    let resolve = async |settings: &Settings| {
        Client::new(settings.clone()).repository(&name, None).unwrap().current().await
    };

    let error = resolve(&checked).await.unwrap_err();
    assert!(matches!(error, Error::Certificate { .. }), "{error}");
    assert!(error.to_string().contains(&format!("{host}/ca.crt")), "{error}");

    let insecure = Settings { insecure: vec![host.clone()], ..checked.clone() };
    assert_eq!(resolve(&insecure).await, Ok(digest));
    // Loopback addresses need no setting.
    let local = client().repository(&server.name("a:1"), None).unwrap();
    assert_eq!(local.current().await, Ok(digest));
    trust(&directory, &host, &pem);
    assert_eq!(resolve(&checked).await, Ok(digest));
}

#[tokio::test]
async fn listed_authority_may_be_the_server_within_its_names_and_dates() {
    for (subject, years, is_listed, refusal) in [
        ("0.0.0.0", [2000, 4000], true, None),
        ("0.0.0.0", [2000, 4000], false, Some("not trusted")),
        ("other.example", [2000, 4000], true, Some("not valid for name")),
        ("0.0.0.0", [2000, 2001], true, Some("expired")),
        ("0.0.0.0", [3999, 4000], true, Some("not valid yet")),
    ] {
        let mut params = rcgen::CertificateParams::new([subject.to_owned()]).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        [params.not_before, params.not_after] = years.map(|year| rcgen::date_time_ymd(year, 1, 1));
        let (pem, tls) = self_signed(&params);
        let server = Server::start(Rules { tls: Some(tls), ..Rules::default() }).await;
        let digest = server.add_image("a:1", &[]);
        let host = format!("0.0.0.0:{}", server.address.port());
        let directory = tempfile::tempdir().unwrap();
        let listed = if is_listed { pem } else { self_signed(&params).0 };
        trust(&directory, &host, &listed);
        let client = Client::new(Settings { certificates: directory.path().into(), ..settings() });
        let name = format!("{host}/a:1").parse().unwrap();
        let resolved = client.repository(&name, None).unwrap().current().await;
        match refusal {
            None => assert_eq!(resolved, Ok(digest)),
            Some(text) => {
                let error = resolved.unwrap_err().to_string();
                assert!(error.contains(text), "{text}: {error}");
            }
        }
    }
}

#[tokio::test]
async fn certificates_and_insecurity_of_a_registry_apply_to_its_storage() {
    let (pem, tls) = certificate();
    let storage = Server::start(Rules { tls: Some(tls.clone()), ..Rules::default() }).await;
    let address = Some(format!("https://0.0.0.0:{}", storage.address.port()));
    let server =
        Server::start(Rules { tls: Some(tls), storage: address, ..Rules::default() }).await;
    let blob = storage.add_blob("a", OCI_LAYER, content(10));
    let host = format!("0.0.0.0:{}", server.address.port());
    let directory = tempfile::tempdir().unwrap();
    trust(&directory, &host, &pem);
    for settings in [
        Settings { certificates: directory.path().into(), ..settings() },
        Settings { insecure: vec![host.clone()], ..settings() },
    ] {
        let name = format!("{host}/a").parse().unwrap();
        let repository = Client::new(settings).repository(&name, None).unwrap();
        assert_eq!(download(&repository, &blob).await, Ok(content(10)));
    }
}

#[tokio::test]
async fn passwords_are_not_sent_without_encryption() {
    let rules = Rules {
        tls: Some(certificate().1),
        ..Rules::with(Login::Token, &[Quirk::PlainTokenService])
    };
    let server = Server::start(rules).await;
    let repository = client().repository(&server.name("a:1"), password(PASSWORD)).unwrap();
    let error = repository.current().await.unwrap_err().to_string();
    assert!(error.contains("without encryption"), "{error}");
}

#[tokio::test]
async fn plain_http_must_be_allowed() {
    let server = Server::start(Rules::default()).await;
    let name = format!("0.0.0.0:{}/a:1", server.address.port()).parse().unwrap();
    let error = client().repository(&name, None).unwrap().current().await.unwrap_err();
    assert!(matches!(error, Error::NotTls { .. }), "{error}");
}
