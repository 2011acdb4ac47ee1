//! Tests with the quirks of real registries.

use http::{Method, header};
use serde_json::json;
use weft_image::{
    auth::Credentials,
    digest::Digest,
    manifest::{DOCKER_MANIFEST, OCI_INDEX, OCI_LAYER, OCI_MANIFEST, PLUGIN_CONFIG},
    platform::Platform,
    pull::{self, pull},
    push::push,
    registry::{Client, Error, Settings},
};
use weft_mock_registry::{IDENTITY, Login, PASSWORD, Quirk, Rules, Server, tar};

use crate::{Current as _, client, password, pull::store, push::local_image, settings};

/// Logs in, pushes an image, pulls it, and pushes it to another repository.
async fn round_trip(server: &Server, address: &str) -> Result<(), Box<dyn std::error::Error>> {
    let given = password(PASSWORD).unwrap();
    let credentials = client().login(address, given.clone()).await?.unwrap_or(given);
    let open = |name: &str| {
        let name = format!("{address}/{name}").parse().unwrap();
        client().repository(&name, Some(credentials.clone())).unwrap()
    };
    let ((_one, first), (_two, second)) = (store(), store());
    let id = local_image(&first, &[tar(&[("a", b"1")]), tar(&[("b", b"2")])]);
    let pushed = push(&open("a/b:1"), &first, &id, &|_| ()).await?;
    let pulled = pull(&open("a/b:1"), &second, &Platform::host(), &|_| ()).await?;
    assert_eq!((pulled.id, pulled.digest), (id, pushed.digest));
    push(&open("c:1"), &second, &id, &|_| ()).await?;
    assert_eq!(server.state().links.iter().filter(|(repository, _)| repository == "c").count(), 3);
    Ok(())
}

#[tokio::test]
async fn login_push_and_pull_work_with_each_quirk_and_imitated_registry() {
    use Quirk::*;
    let quirks = [
        EmptyAccessToken,
        OnlyAccessToken,
        CapitalToken,
        MovedTokenService,
        OwnScope,
        ExpiringTokens,
        BasicAfterToken,
        BadRequestAfterToken,
        ForbiddenAfterToken,
        ExampleScope,
        ForbiddenLogins,
        NoClasses,
        LastScopeOnly,
        RefusedBlobHeads,
        NeedsJson,
        NoChunks,
        HiddenRepositories,
        ForbiddenRepositories,
        NoHead,
        HeadFindsNothing,
        NoDigestHeader,
        WrongDigestHeader,
        WrongContentType,
        OnlyDockerManifests,
        NeedsLength,
        RefusedMounts,
        RelativeLocation,
        LocationWithPort,
        CreatedAfterPatch,
        NoLocationAfterPatch,
    ];
    let registries = [
        Rules::docker_hub(),
        Rules::harbor(),
        Rules::ghcr(),
        Rules::quay(),
        Rules::gitlab(),
        Rules::ecr(),
        Rules::ecr_public(),
        Rules::artifact_registry(),
        Rules::acr(),
        Rules::nexus(),
        Rules::artifactory(),
        Rules::with(Login::PrivateToken, &[ExampleScope, ForbiddenRepositories]),
    ];
    let alone = quirks.map(|quirk| Rules::with(Login::PrivateToken, &[quirk]));
    for rules in alone.into_iter().chain(registries) {
        let (quirks, server) = (rules.quirks.clone(), Server::start(rules).await);
        if let Err(error) = round_trip(&server, &server.address.to_string()).await {
            panic!("{quirks:?}: {error}");
        }
        let has_docker_format =
            server.state().manifests.values().any(|(t, _)| t == DOCKER_MANIFEST);
        assert_eq!(has_docker_format, quirks == [OnlyDockerManifests]);
    }
}

#[tokio::test]
async fn registry_behind_a_redirecting_front_gets_the_login() {
    for login in [Login::Basic, Login::PrivateToken] {
        let server = Server::start(Rules::with(login, &[])).await;
        let moved = Some(format!("http://{}", server.address));
        let front = Server::start(Rules { moved, ..Rules::default() }).await;
        round_trip(&server, &front.address.to_string()).await.unwrap();
        assert!(front.state().seen.iter().all(|seen| seen.header(header::AUTHORIZATION).is_none()));
    }
}

/// Reads a blob through a redirect, and returns the `Authorization` headers that the storage got.
async fn sent_to_storage(login: Login, registry: Rules) -> Vec<String> {
    let storage = Server::start(Rules::with(login, &[])).await;
    let address = Some(format!("http://{}", storage.address));
    let server = Server::start(Rules { storage: address, ..registry }).await;
    let config = storage.add_blob("a", OCI_LAYER, b"content".to_vec());
    let repository = client().repository(&server.name("a"), password(PASSWORD)).unwrap();
    assert_eq!(repository.config(&config).await.unwrap(), "content");
    let seen = &storage.state().seen;
    seen.iter().filter_map(|seen| seen.header(header::AUTHORIZATION)).map(String::from).collect()
}

#[tokio::test]
async fn storage_gets_no_token_behind_a_302_and_an_anonymous_one_if_it_asks() {
    assert!(sent_to_storage(Login::Open, Rules::quay()).await.is_empty());
    let sent = sent_to_storage(Login::Token, Rules::ecr()).await;
    assert!(!sent.iter().any(|value| value.starts_with("Basic")));
}

#[tokio::test]
async fn layer_that_the_registry_lacks_comes_from_its_urls() {
    let (server, other) =
        (Server::start(Rules::ecr()).await, Server::start(Rules::default()).await);
    let mut blob = other.add_blob("a", OCI_LAYER, b"content".to_vec());
    let url =
        |repository| format!("http://{}/v2/{repository}/blobs/{}", other.address, blob.digest);
    blob.urls = vec![url("gone"), url("a")];
    let repository = client().repository(&server.name("a"), password(PASSWORD)).unwrap();
    assert_eq!(repository.blob(&blob).next().await, Ok(Some("content".into())));
    assert!(other.state().seen.iter().all(|seen| seen.header(header::AUTHORIZATION).is_none()));
}

#[tokio::test]
async fn known_manifests_are_not_downloaded_again() {
    let server = Server::start(Rules::with(Login::PrivateToken, &[])).await;
    let publish = |content: &[u8]| {
        let image = server.add_image("a:image", &[tar(&[("a", content)])]);
        let platform = Platform { variant: None, ..Platform::host() };
        let entry = json!({ "digest": image, "size": 1, "platform": platform });
        server.add_manifest("a:1", OCI_INDEX, json!({ "manifests": [entry] }).to_string())
    };
    let ((_directory, store), cache) = (store(), tempfile::tempdir().unwrap());
    let open = |credentials| {
        let client = Client::new(Settings { manifests: Some(cache.path().into()), ..settings() });
        client.repository(&server.name("a:1"), credentials).unwrap()
    };
    for (content, downloads, is_new) in [(b"1", 2, true), (b"1", 0, false), (b"2", 2, true)] {
        let (digest, repository) = (publish(content), open(password(PASSWORD)));
        server.state().seen.clear();
        assert_eq!(pull::resolve(&repository).await.unwrap().digest, digest);
        let pulled = pull(&repository, &store, &Platform::host(), &|_| ()).await.unwrap();
        assert_eq!((pulled.digest, pulled.new), (digest, is_new));
        assert_eq!(server.count(Method::GET, "/manifests/"), downloads);
    }
    assert!(matches!(open(None).current().await, Err(Error::Denied { .. })));
}

#[tokio::test]
async fn image_is_found_in_unusual_indexes() {
    let server = Server::start(Rules::default()).await;
    let image = server.add_image("a:image", &[tar(&[])]);
    let signature = artifact(&server, "a:signature", "application/vnd.oci.empty.v1+json");
    let index = |tag: &str, entries: serde_json::Value| {
        let text = json!({ "schemaVersion": 2, "Manifests": entries, "annotations": null });
        server.add_manifest(tag, OCI_INDEX, text.to_string())
    };
    let entry = |digest: Digest, platform: serde_json::Value| json!({ "digest": digest, "size": 1, "platform": platform, "urls": null, "annotations": null });
    let native = json!({ "OS": "linux", "Architecture": std::env::consts::ARCH, "variant": "" });
    let attestation = entry(signature, json!({ "os": "unknown", "architecture": "unknown" }));
    let inner = index("a:spelling", json!([attestation, entry(image, native.clone())]));
    index("a:nested", json!([entry(inner, json!(null))]));
    index("a:nested-for-a-platform", json!([entry(inner, native)]));
    index("a:unnamed", json!([entry(signature, json!(null)), entry(image, json!({}))]));
    for tag in ["a:spelling", "a:nested", "a:nested-for-a-platform", "a:unnamed"] {
        let repository = client().repository(&server.name(tag), None).unwrap();
        let (_, bytes, manifest) = pull::find(&repository, &Platform::host()).await.unwrap();
        assert_eq!(Digest::of(&bytes), image, "{tag}");
        let ids = pull::resolve(&repository).await.unwrap().ids;
        let platform = Platform { variant: None, ..Platform::host() };
        assert_eq!(Vec::from_iter(ids), [(platform, manifest.config.digest)], "{tag}");
    }
}

/// Stores a manifest whose config has this media type.
fn artifact(server: &Server, name: &str, media_type: &str) -> Digest {
    let config = server.add_blob(name, media_type, b"{}".to_vec());
    let manifest = json!({ "schemaVersion": 2, "config": config, "layers": null });
    server.add_manifest(name, OCI_MANIFEST, manifest.to_string())
}

#[tokio::test]
async fn charts_and_plugins_are_not_images() {
    let (server, (_directory, store)) = (Server::start(Rules::docker_hub()).await, store());
    let chart = "application/vnd.cncf.helm.config.v1+json";
    for (media_type, expected) in [(chart, chart), (PLUGIN_CONFIG, "weft plugin install")] {
        artifact(&server, "a:1", media_type);
        let repository = client().repository(&server.name("a:1"), None).unwrap();
        let pulled = pull(&repository, &store, &Platform::host(), &|_| ()).await;
        for error in [pulled.unwrap_err(), pull::resolve(&repository).await.unwrap_err()] {
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
    server.state().rules.class = Some("plugin");
    let open = || client().repository(&server.name("a:1"), None).unwrap();
    assert!(matches!(open().current().await, Err(Error::Denied { .. })));
    pull::find(&open().of_plugin(), &Platform::host()).await.unwrap();
}

#[tokio::test]
async fn message_in_plain_text_is_quoted() {
    let server = Server::start(Rules { busy: usize::MAX, ..Rules::docker_hub() }).await;
    let error =
        client().repository(&server.name("a:1"), None).unwrap().current().await.unwrap_err();
    assert!(error.to_string().contains("requests (no pulls are left)"), "{error}");
}

#[tokio::test]
async fn errors_have_the_message_of_the_server_without_secrets() {
    let indiscreet = |login| Rules::with(login, &[Quirk::Indiscreet]);
    let storage = Server::start(indiscreet(Login::Open)).await;
    let redirecting = |to: String| Rules { storage: Some(to), ..indiscreet(Login::Open) };
    let identity = |token: &str| Some(Credentials::IdentityToken(token.into()));
    let blob = storage.add_blob("other", OCI_LAYER, Vec::new());
    for (rules, credentials, expected, secret) in [
        (indiscreet(Login::Basic), password("wrong"), "(refused /v2/", "YW5uOndyb25n"),
        (indiscreet(Login::PrivateToken), password("wrong"), "(refused /token", "YW5uOndyb25n"),
        (indiscreet(Login::PrivateToken), identity("old/1"), "(refused /token", "old/1"),
        (indiscreet(Login::PrivateToken), None, "with Bearer ***", "bearer-secret"),
        (redirecting(format!("http://{}", storage.address)), None, "answered 404", "signature"),
        (redirecting("ftp://a.example".to_owned()), identity(IDENTITY), "Location", "signature"),
    ] {
        let server = Server::start(rules).await;
        let repository = client().repository(&server.name("a"), credentials).unwrap();
        let error = repository.config(&blob).await.unwrap_err();
        let text = format!("{error} {error:?}");
        assert!(text.contains(expected) && !text.contains(secret), "{text}");
    }
}
