//! Tests of images without a registry.

use std::fs;

use weft_image::store::NewImage;

use super::*;

/// Adds an image without files.
fn add(images: &Images, name: &str, config: &str) -> Digest {
    let layer = vec![0; 1024];
    let id = Digest::of(&layer);
    images.store.unpack(&id, &layer[..]).unwrap();
    let config =
        format!(r#"{{"config": {config}, "rootfs": {{"type": "layers", "diff_ids": ["{id}"]}}}}"#);
    let names = [ImageName::parse(name).unwrap()];
    let image = NewImage { config: config.as_bytes(), manifest: None, names: &names };
    images.store.commit(&image).unwrap()
}

fn open() -> (tempfile::TempDir, Images) {
    let dir = tempfile::tempdir().unwrap();
    let images = Images::open(dir.path(), Settings::default()).unwrap();
    (dir, images)
}

#[tokio::test]
async fn missing_image_has_dockers_text() {
    let (_dir, images) = open();
    let prepare = async |name: &str| {
        let prepared = images.prepare(&ContainerSpec::new(name, &[])).await;
        prepared.err().unwrap().to_string()
    };
    assert_eq!(prepare("nginx").await, "No such image: nginx:latest");
    assert_eq!(prepare("r.example/a:1").await, "No such image: r.example/a:1");
    assert_eq!(prepare("0123456789ab").await, "No such image: 0123456789ab:latest");
    assert!(prepare("a//b").await.starts_with("invalid reference format"));
    assert!(prepare("oci:dir").await.contains("must be absolute"));
}

#[tokio::test]
async fn container_keeps_its_image_when_the_name_moves() {
    let (dir, images) = open();
    let old = add(&images, "web", r#"{"Cmd": ["old"], "Volumes": {"/data": {}}}"#);
    let prepared = images.prepare(&ContainerSpec::new("web", &[])).await.unwrap();
    assert_eq!(prepared.spec.args, ["old"]);
    assert_eq!(prepared.spec.image_id, old.to_string());
    assert_eq!(volumes::anonymous(&prepared.spec.mounts).len(), 1);
    let Image::Layers { layers, .. } = &prepared.image else { panic!("no layers") };
    assert!(layers[0].is_relative() && fs::exists(dir.path().join(&layers[0])).unwrap());

    add(&images, "web", r#"{"Cmd": ["new"]}"#);
    assert_eq!(images.prepare(&ContainerSpec::new("web", &[])).await.unwrap().spec.args, ["new"]);
    assert_eq!(images.prepare(&prepared.spec).await.unwrap().spec.args, ["old"]);
    assert_eq!(images.image_of(&prepared.spec).unwrap(), prepared.image);
}

#[tokio::test]
async fn reserved_image_is_not_removed() {
    let (_dir, images) = open();
    let id = add(&images, "web", r#"{"Cmd": ["a"]}"#);
    let prepared = images.prepare(&ContainerSpec::new("web", &[])).await.unwrap();
    let prune = async || {
        let removal = images.remove().await;
        removal.run(BTreeSet::new(), |store, used| Ok(store.prune(true, used)?.images)).await
    };
    assert_eq!(prune().await.unwrap(), []);
    drop(prepared);
    assert_eq!(prune().await.unwrap(), [id]);
}

#[tokio::test]
async fn image_is_kept_if_its_container_is_stored_after_the_containers_were_listed() {
    let (_dir, images) = open();
    add(&images, "web", r#"{"Cmd": ["a"]}"#);
    let prepared = images.prepare(&ContainerSpec::new("web", &[])).await.unwrap();
    let (removal, listed) = (images.remove().await, BTreeSet::new());
    drop(prepared);
    let removed = removal.run(listed, |store, used| Ok(store.prune(true, used)?.images)).await;
    assert_eq!(removed.unwrap(), []);
}
