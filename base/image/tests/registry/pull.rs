//! Tests of pulls.

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use http::Method;
use weft_image::{
    digest::Digest,
    manifest::{Descriptor, Document, Index, OCI_INDEX},
    platform::Platform,
    pull::{Error, LayerEvent, LayerState, Pulled, pull},
    registry::{self, Client, Settings},
    store::Store,
};

use crate::{
    client, password,
    server::{Login, PASSWORD, Rules, Server, tar},
    settings,
};

pub fn store() -> (tempfile::TempDir, Arc<Store>) {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    (directory, Arc::new(store))
}

/// Returns archives that do not compress well; the `n`th has a file `fileN`.
pub fn layers(count: usize) -> Vec<Vec<u8>> {
    let layer = |n: usize| {
        let mut seed = n as u32 + 1;
        let mut next = || {
            seed = seed.wrapping_mul(1664525).wrapping_add(1013904223);
            (seed >> 24) as u8
        };
        let content: Vec<u8> = (0..100_000).map(|_| next()).collect();
        tar(&[(&format!("file{n}"), &content)])
    };
    (0..count).map(layer).collect()
}

pub async fn pull_image(server: &Server, name: &str, store: &Arc<Store>) -> Result<Pulled, Error> {
    let repository = client().repository(&server.name(name), password(PASSWORD)).unwrap();
    pull(&repository, store, &Platform::host(), &|_| ()).await
}

/// Counts layers and images, complete or not.
fn count_entries(store: &Path) -> usize {
    ["layers", "images"].iter().map(|kind| fs::read_dir(store.join(kind)).unwrap().count()).sum()
}

#[tokio::test]
async fn image_is_complete_despite_login_redirects_and_errors() {
    let layers = layers(5);
    let storage = Server::start(Rules { cut: Some(40_000), ..Rules::default() }).await;
    let address = Some(format!("http://{}", storage.address));
    let rules = Rules { login: Login::PrivateToken, busy: 2, storage: address, ..Rules::default() };
    let server = Server::start(Rules { retry_after: Some("0"), ..rules }).await;
    let digest = server.add_image("a/b:1", &layers);
    storage.add_image("a/b:1", &layers);

    let (directory, store) = store();
    let events = Arc::new(Mutex::new(Vec::new()));
    let (name, seen, to) = (server.name("a/b:1"), events.clone(), store.clone());
    // The daemon pulls in separate tasks, so the future must be `Send`.
    let pulling = tokio::spawn(async move {
        let repository = client().repository(&name, password(PASSWORD)).unwrap();
        let report = |event: LayerEvent| seen.lock().unwrap().push(event);
        pull(&repository, &to, &Platform::host(), &report).await
    });
    let pulled = pulling.await.unwrap().unwrap();
    assert_eq!((pulled.digest, pulled.new), (digest, true));

    let image = store.image(&pulled.id).unwrap();
    assert_eq!(image.layers, layers.iter().map(|tar| Digest::of(tar)).collect::<Vec<_>>());
    assert_eq!(image.tags, [server.name("a/b:1")]);
    assert_eq!(image.digests, [server.name("a/b").with_digest(digest)]);
    for (layer, tar) in image.layers.iter().zip(&layers) {
        let mut rebuilt = Vec::new();
        store.write_layer(layer, &mut rebuilt).unwrap();
        assert!(rebuilt == *tar);
    }
    assert_eq!(count_entries(directory.path()), 6);
    assert!(storage.state().seen.iter().all(|seen| !seen.headers.contains_key("authorization")));

    let events = events.lock().unwrap();
    let count = |state| events.iter().filter(|event| event.state == state).count();
    assert_eq!(count(LayerState::PullingFsLayer), 5);
    assert_eq!(count(LayerState::Waiting), 3);
    assert_eq!(count(LayerState::PullComplete), 5);
}

#[tokio::test]
async fn existing_layers_are_not_downloaded_again() {
    let server = Server::start(Rules::default()).await;
    let (layers, (_directory, store)) = (layers(3), store());
    server.add_image("a:1", &layers[..2]);
    assert!(pull_image(&server, "a:1", &store).await.unwrap().new);
    assert!(!pull_image(&server, "a:1", &store).await.unwrap().new);

    // The new image repeats the first layer.
    server.add_image("a:2", &[&layers[..], &layers[..1]].concat());
    server.state().seen.clear();
    assert!(pull_image(&server, "a:2", &store).await.unwrap().new);
    // Only the config and the third layer are downloaded.
    assert_eq!(server.count(Method::GET, "/blobs/"), 2);
}

#[tokio::test]
async fn image_for_the_platform_is_selected_from_an_index() {
    let server = Server::start(Rules::default()).await;
    let here = server.add_image("a:here", &layers(1));
    let there = server.add_image("a:there", &layers(2));
    let entry = |digest, platform: &str| {
        let platform = Some(platform.parse().unwrap());
        Descriptor { platform, ..Descriptor::new("", digest, 1) }
    };
    let host = Platform { variant: None, ..Platform::host() }.to_string();
    let manifests = vec![entry(there, "linux/mips"), entry(here, &host)];
    let index = serde_json::to_string(&Index { manifests, ..Index::default() }).unwrap();
    let digest = server.add_manifest("a:1", OCI_INDEX, index);

    let (_directory, store) = store();
    let pulled = pull_image(&server, "a:1", &store).await.unwrap();
    assert_eq!(pulled.digest, digest);
    assert_eq!(store.image(&pulled.id).unwrap().layers.len(), 1);

    let repository = client().repository(&server.name("a:1"), None).unwrap();
    let other = "linux/s390x".parse().unwrap();
    let error = pull(&repository, &store, &other, &|_| ()).await.unwrap_err().to_string();
    assert!(error.starts_with("no matching manifest for linux/s390x"), "{error}");
}

#[tokio::test]
async fn invalid_images_leave_no_files() {
    let server = Server::start(Rules::default()).await;
    let (directory, store) = store();
    server.add_manifest("old:1", "", r#"{"schemaVersion":1,"fsLayers":[]}"#);
    let error = pull_image(&server, "old:1", &store).await.unwrap_err().to_string();
    assert!(error.contains("schema 1"), "{error}");

    server.add_image("a:1", &layers(1));
    let (_, manifest) = server.state().manifests[&("a".into(), "1".into())].clone();
    let mut manifest: serde_json::Value = serde_json::from_slice(&manifest).unwrap();
    manifest["layers"] = serde_json::json!([]);
    server.add_manifest("a:2", "", manifest.to_string());
    let error = pull_image(&server, "a:2", &store).await.unwrap_err();
    assert!(matches!(error, Error::Layers { layers: 0, diff_ids: 1 }), "{error}");

    // The server damages all blobs. Damage the config beforehand, so that it is sent correctly and
    // only the layer is wrong.
    let config = pull_image(&server, "a:1", &store).await.unwrap().id;
    store.remove(&config.to_string(), true, &BTreeSet::new()).unwrap();
    let storage = Server::start(Rules { damage: true, ..Rules::default() }).await;
    storage.add_image("a:1", &layers(1));
    let intact = storage.state().blobs[&config].clone();
    let mut flipped = intact.to_vec();
    flipped[intact.len() / 2] ^= 1;
    storage.state().blobs.insert(config, flipped.into());
    let error = pull_image(&storage, "a:1", &store).await.unwrap_err();
    assert!(matches!(error, Error::Registry(_) | Error::Store(_)), "{error}");
    assert_eq!(count_entries(directory.path()), 0);
}

#[tokio::test]
async fn silent_registry_causes_a_timeout() {
    let rules = Rules { cut: Some(20_000), silent: true, ..Rules::default() };
    let server = Server::start(rules).await;
    server.add_image("a:1", &layers(1));
    let (directory, store) = store();
    let impatient = Settings { timeout: Duration::from_millis(50), ..settings() };
    let repository = Client::new(impatient).repository(&server.name("a:1"), None).unwrap();
    // Each attempt transfers 20,000 bytes, so the pull succeeds.
    pull(&repository, &store, &Platform::host(), &|_| ()).await.unwrap();
    assert_eq!(count_entries(directory.path()), 2);

    server.state().rules.cut = Some(0);
    server.add_image("a:2", &layers(2)[1..]);
    let second = client().repository(&server.name("a:2"), None).unwrap();
    let raw = second.resolve().await.unwrap();
    let Ok(Document::Manifest(manifest)) = Document::parse(&raw.bytes) else { panic!("no image") };
    let error = repository.config(&manifest.config).await.unwrap_err();
    assert!(matches!(error, registry::Error::Timeout { .. }), "{error}");
}

#[tokio::test]
async fn cancelled_pull_leaves_no_partial_layers() {
    let rules = Rules { cut: Some(50_000), silent: true, ..Rules::default() };
    let server = Server::start(rules).await;
    server.add_image("a:1", &layers(3));
    let (directory, store) = store();
    let begun = tokio::sync::Notify::new();
    let report = |event: LayerEvent| {
        if matches!(event.state, LayerState::Downloading { .. }) {
            begun.notify_one();
        }
    };
    let repository = client().repository(&server.name("a:1"), None).unwrap();
    let platform = Platform::host();
    tokio::select! {
        result = pull(&repository, &store, &platform, &report) => panic!("{result:?}"),
        () = begun.notified() => {}
    }
    // The unpacking threads need a moment to notice.
    while count_entries(directory.path()) > 0 {
        tokio::task::yield_now().await;
    }
}
