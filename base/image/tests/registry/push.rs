//! Tests of pushes.

use std::sync::{Arc, Mutex};

use http::Method;
use weft_image::{
    digest::Digest,
    platform::Platform,
    push::{Error, PushEvent, PushState, push},
    registry,
    store::{NewImage, Store},
};

use crate::{
    client, password,
    pull::{layers, pull_image, store},
    server::{Login, PASSWORD, Rules, Server},
};

/// Creates an image that came from no registry.
pub fn local_image(store: &Store, tars: &[Vec<u8>]) -> Digest {
    let diff_ids: Vec<_> = tars.iter().map(|tar| Digest::of(tar)).collect();
    for (tar, diff_id) in tars.iter().zip(&diff_ids) {
        store.unpack(diff_id, &tar[..]).unwrap();
    }
    let config = serde_json::json!({
        "os": "linux", "architecture": Platform::host().architecture,
        "rootfs": { "type": "layers", "diff_ids": diff_ids },
    });
    let config = config.to_string().into_bytes();
    store.commit(&NewImage { config: &config, manifest: None, names: &[] }).unwrap()
}

/// Pushes an image, and returns its digest and the final states of its layers, in the image's
/// order.
async fn push_image(
    server: &Server,
    name: &str,
    store: &Arc<Store>,
    id: &Digest,
) -> (Digest, Vec<PushState>) {
    let repository = client().repository(&server.name(name), password(PASSWORD)).unwrap();
    let last = Mutex::new(std::collections::HashMap::new());
    let report = |event: PushEvent| _ = last.lock().unwrap().insert(event.layer, event.state);
    let pushed = push(&repository, store, id, &report).await.unwrap();
    let last = last.into_inner().unwrap();
    let layers = store.image(id).unwrap().layers;
    (pushed.digest, layers.iter().map(|layer| last[layer]).collect())
}

#[tokio::test]
async fn pushed_image_can_be_pulled() {
    let rules = Rules { login: Login::PrivateToken, busy: 1, broken: 1, ..Rules::default() };
    let server = Server::start(rules).await;
    let ((_one, first), (_two, second)) = (store(), store());
    let mut layers = layers(3);
    layers.push(layers[0].clone());
    let id = local_image(&first, &layers);
    let (digest, last) = push_image(&server, "a/b:1", &first, &id).await;
    assert_eq!(last, [PushState::Pushed; 4]);
    assert_eq!(first.image(&id).unwrap().digests, [server.name("a/b").with_digest(digest)]);

    server.state().seen.clear();
    let again = push_image(&server, "a/b:2", &first, &id).await;
    assert_eq!(again, (digest, vec![PushState::LayerExists; 4]));
    assert_eq!(server.count(Method::POST, ""), 0);

    let pulled = pull_image(&server, "a/b:1", &second).await.unwrap();
    assert_eq!((pulled.id, pulled.digest), (id, digest));
}

#[tokio::test]
async fn layers_of_a_pulled_image_are_not_sent() {
    let server = Server::start(Rules { login: Login::PrivateToken, ..Rules::default() }).await;
    let digest = server.add_image("a:1", &layers(2));
    let (_directory, store) = store();
    let id = pull_image(&server, "a:1", &store).await.unwrap().id;

    let again = push_image(&server, "a:2", &store, &id).await;
    assert_eq!(again, (digest, vec![PushState::LayerExists; 2]));
    let other = push_image(&server, "b:1", &store, &id).await;
    assert_eq!(other, (digest, vec![PushState::Mounted; 2]));
    assert_eq!(server.count(Method::PATCH, ""), 0);

    let elsewhere = Server::start(Rules::default()).await;
    let (_, last) = push_image(&elsewhere, "b:1", &store, &id).await;
    assert_eq!(last, [PushState::Pushed; 2]);
}

#[tokio::test]
async fn layers_of_a_pulled_base_image_are_mounted() {
    let server = Server::start(Rules::default()).await;
    server.add_image("base:1", &layers(2));
    let (_directory, store) = store();
    pull_image(&server, "base:1", &store).await.unwrap();

    let id = local_image(&store, &layers(3));
    let (_, last) = push_image(&server, "app:1", &store, &id).await;
    assert_eq!(last, [PushState::Mounted, PushState::Mounted, PushState::Pushed]);
}

#[tokio::test]
async fn push_needs_a_tag_and_permission() {
    let server = Server::start(Rules { login: Login::Token, ..Rules::default() }).await;
    let (_directory, store) = store();
    let id = local_image(&store, &layers(1));
    let pinned = server.name("a").with_digest(id);
    let repository = client().repository(&pinned, None).unwrap();
    assert!(matches!(push(&repository, &store, &id, &|_| ()).await, Err(Error::NoTag)));

    server.state().rules.login = Login::PrivateToken;
    let repository = client().repository(&server.name("a:1"), None).unwrap();
    let error = push(&repository, &store, &id, &|_| ()).await.unwrap_err();
    assert!(matches!(error, Error::Registry(registry::Error::Denied { .. })), "{error}");
}
