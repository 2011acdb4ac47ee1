//! Tests of loading and saving archives.

use std::fs;
use std::io::{self, Read};
use std::path::Path;

use serde_json::{Value, json};
use weft_mock_registry::gzip;

use super::*;
use crate::platform::Platform;
use crate::store::Store;
use crate::store::testing::{commit, config, layer, store};
use crate::tar::testing::{Entry, archive};
use crate::tar::{Limits, Reader};

fn platform() -> Platform {
    "linux/amd64".parse().unwrap()
}

fn names(loaded: &Loaded) -> Vec<String> {
    loaded.names.iter().map(ImageName::familiar).collect()
}

fn layers(store: &Store) -> usize {
    store.images().iter().flat_map(|i| &i.layers).collect::<std::collections::BTreeSet<_>>().len()
}

#[test]
fn saved_images_can_be_loaded() {
    let (_from, from) = store();
    let one = commit(&from, &[layer("a"), layer("b")], &["one", "host:1/one:2"]);
    let two = commit(&from, &[layer("a"), layer("c")], &["two"]);
    let mut saved = Vec::new();
    from.save(&["one", "host:1/one:2", &two.hex()[..12]], &mut saved).unwrap();
    for bytes in [saved.clone(), gzip(&saved)] {
        let (_to, to) = store();
        let loaded = to.load(&bytes[..], &platform()).unwrap();
        assert_eq!(loaded.iter().map(|image| image.id).collect::<Vec<_>>(), [one, two]);
        assert_eq!(names(&loaded[0]), ["one:latest", "host:1/one:2"]);
        assert!(loaded[1].names.is_empty());
        assert_eq!(layers(&to), 3);
        // The second time, the store already has the layers.
        assert_eq!(to.load(&bytes[..], &platform()).unwrap(), loaded);
    }
    assert!(matches!(from.save(&["none"], io::sink()), Err(Error::Store(_))));
}

#[test]
fn saved_archive_is_a_valid_oci_layout() {
    let (_from, from) = store();
    let id = commit(&from, &[layer("a")], &["one:1", "one:2"]);
    let mut saved = Vec::new();
    from.save(&["one:1", "one:2"], &mut saved).unwrap();
    let dir = tempfile::tempdir().unwrap();
    extract(&saved, dir.path());
    let text = dir.path().to_str().unwrap();
    let (_to, to) = store();
    for tag in ["1", "2"] {
        let path = LayoutPath::parse(&format!("{text}:{tag}"));
        let loaded = to.load_layout(&path, &platform()).unwrap();
        assert_eq!((loaded.id, names(&loaded)), (id, vec![format!("one:{tag}")]));
    }
    let error = to.load_layout(&LayoutPath::parse(text), &platform()).unwrap_err().to_string();
    assert!(error.ends_with("no image with the tag \"latest\"; it has 1, 2"), "{error}");
}

fn extract(bytes: &[u8], dir: &Path) {
    let mut reader = Reader::new(bytes, io::sink(), Limits::ARCHIVE);
    while let Some(member) = reader.next().unwrap() {
        let path = dir.join(std::str::from_utf8(&member.path).unwrap());
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let mut content = Vec::new();
        reader.read_to_end(&mut content).unwrap();
        fs::write(path, content).unwrap();
    }
}

#[test]
fn archive_with_an_empty_layer_a_linked_config_and_lower_case_keys_loads() {
    let (diff_id, names) = (Digest::of(b""), br#"[{"config":"c.json","layers":["layer.tar"]}]"#);
    let config = format!(r#"{{"RootFS":{{"diff_ids":["{diff_id}"]}},"config":{{"user":"7"}}}}"#);
    let bytes = archive(&[
        Entry::file("layer.tar", b""),
        Entry::file("real", config.as_bytes()),
        Entry::link(b'1', "second", "real"),
        Entry::link(b'2', "c.json", "/second"),
        Entry::file("manifest.json", names),
    ]);
    let (_to, to) = store();
    let id = to.load(&bytes[..], &platform()).unwrap()[0].id;
    assert_eq!(to.config(&id).unwrap().config.user, "7");
}

#[test]
fn old_docker_archive_with_linked_layers_loads() {
    let layer = layer("a");
    let diff_id = Digest::of(&layer);
    let config = config(&[diff_id, diff_id]);
    let list = r#"[{"Config":"c.json","RepoTags":["a:1"],"Layers":["x/layer.tar","y/layer.tar"]}]"#;
    let bytes = archive(&[
        Entry::dir("x/", 0o755),
        Entry::file("x/VERSION", b"1.0"),
        Entry::file("x/layer.tar", &layer),
        Entry::link(b'2', "y/layer.tar", "../x/layer.tar"),
        Entry::file("c.json", &config),
        Entry::file("repositories", b"{}"),
        Entry::file("manifest.json", list.as_bytes()),
    ]);
    let (_to, to) = store();
    let loaded = to.load(&bytes[..], &platform()).unwrap();
    assert_eq!((loaded[0].id, names(&loaded[0])), (Digest::of(&config), vec!["a:1".to_owned()]));
    assert_eq!(to.image(&loaded[0].id).unwrap().layers, [diff_id, diff_id]);
}

/// An OCI archive with compressed layers for two platforms.
fn oci(blob: impl Fn(&str) -> Vec<u8>) -> Vec<u8> {
    let mut files: Vec<(String, Vec<u8>)> = Vec::new();
    let mut add = |bytes: Vec<u8>| {
        let descriptor = json!({ "digest": Digest::of(&bytes), "size": bytes.len() });
        files.push((blob_path(&Digest::of(&bytes)), bytes));
        descriptor
    };
    let manifests = ["arm64", "amd64"].map(|architecture| {
        let config = add(config(&[Digest::of(&layer(architecture))]));
        let layers = [add(blob(architecture))];
        let manifest = json!({ "schemaVersion": 2, "config": config, "layers": layers });
        let mut entry = add(manifest.to_string().into_bytes());
        entry["platform"] = json!({ "os": "linux", "architecture": architecture });
        entry
    });
    let index = |entries: &[Value]| json!({ "schemaVersion": 2, "manifests": entries }).to_string();
    let mut entry = add(index(&manifests).into_bytes());
    entry["annotations"] = json!({ "org.opencontainers.image.ref.name": "ghcr.io/a/b:1" });
    files.insert(0, (INDEX.to_owned(), index(&[entry]).into_bytes()));
    let entries: Vec<Entry<'_>> =
        files.iter().map(|(path, bytes)| Entry::file(path, bytes)).collect();
    archive(&entries)
}

#[test]
fn oci_archive_gives_the_image_for_the_platform() {
    let (_to, to) = store();
    let loaded = to.load(&oci(|name| gzip(&layer(name)))[..], &platform()).unwrap();
    assert_eq!(names(&loaded[0]), ["ghcr.io/a/b:1"]);
    assert_eq!(to.image(&loaded[0].id).unwrap().layers, [Digest::of(&layer("amd64"))]);
    assert!(to.manifest_bytes(&loaded[0].id).unwrap().is_some());
    assert!(!to.has_layer(&Digest::of(&layer("arm64"))), "layer of the other platform");
}

#[test]
fn invalid_archives_are_rejected() {
    let (_to, to) = store();
    let load = |bytes: &[u8]| to.load(bytes, &platform()).unwrap_err().to_string();
    assert!(load(&layer("etc")).contains("docker export"));
    assert!(load(b"<html>").contains("truncated"));
    let listing = |list: &[u8]| load(&archive(&[Entry::file("manifest.json", list)]));
    assert!(listing(b"{").contains("invalid manifest.json"));
    let list = br#"[{"Config":"c","RepoTags":null,"Layers":null}]"#;
    assert!(listing(list).contains("missing in the archive: c"));
    assert!(load(&oci(|_| gzip(&layer("other")))).contains("but the image's config lists"));
    assert!(to.images().is_empty());
    assert_eq!(fs::read_dir(_to.path().join("images/layers")).unwrap().count(), 0);
}

#[test]
fn layout_paths_are_read_with_and_without_a_tag() {
    for (text, dir, tag) in
        [("a", "a", None), ("/a/b:1", "/a/b", Some("1")), ("/a:1/b", "/a:1/b", None)]
    {
        let path = LayoutPath::parse(text);
        assert_eq!((path.dir.to_str(), path.tag.as_deref()), (Some(dir), tag));
    }
}
