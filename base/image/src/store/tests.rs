//! Tests of the image store.

use std::collections::BTreeSet;
use std::fs;

use super::testing::{commit, config, layer, store};
use super::*;
use crate::tar::testing::{Entry, archive};

fn count(store: &Store, kind: &str) -> usize {
    fs::read_dir(store.dir.join(kind)).unwrap().count()
}

#[test]
fn uncompressed_gzip_and_zstd_layers_are_unpacked() {
    let plain = layer("file");
    let gzip = weft_mock_registry::gzip(&plain);
    let zstd = zstd::encode_all(&plain[..], 1).unwrap();
    for blob in [&plain, &gzip, &zstd] {
        let (_dir, store) = store();
        let id = Digest::of(&plain);
        assert!(!store.has_layer(&id));
        let layer = store.unpack(&id, &blob[..]).unwrap();
        assert_eq!((layer.archive_size, layer.size, layer.entries), (plain.len() as u64, 4, 1));
        assert!(store.has_layer(&id));
        let mut rebuilt = Vec::new();
        store.write_layer(&id, &mut rebuilt).unwrap();
        assert_eq!(rebuilt, plain);
    }
}

#[test]
fn wrong_and_broken_layers_are_refused() {
    let (_dir, store) = store();
    let error = store.unpack(&Digest::of(b"x"), &layer("a")[..]).unwrap_err();
    assert!(matches!(error, Error::WrongDigest { .. }));
    // After the header, before the content of the file.
    let cut = &layer("a")[..512];
    assert!(matches!(store.unpack(&Digest::of(cut), cut), Err(Error::Unpack { .. })));
    struct Broken;
    impl io::Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("connection lost"))
        }
    }
    let error = store.unpack(&Digest::of(b"x"), Broken).unwrap_err();
    assert!(error.to_string().ends_with("connection lost"), "{error}");
    assert_eq!(count(&store, "layers"), 0);
}

#[test]
fn concurrent_calls_unpack_the_same_layer() {
    let (_dir, store) = store();
    let (bytes, barrier) = (layer("a"), std::sync::Barrier::new(8));
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                barrier.wait();
                store.unpack(&Digest::of(&bytes), &bytes[..]).unwrap();
            });
        }
    });
    assert_eq!(count(&store, "layers"), 1);
    store.write_layer(&Digest::of(&bytes), &mut io::sink()).unwrap();
}

#[test]
fn damaged_file_is_detected() {
    let (_dir, store) = store();
    let id = commit(&store, &[layer("file")], &[]);
    let diff_id = store.image(&id).unwrap().layers[0];
    let file = store.layer_dir(&diff_id).join("files/file");
    for content in ["fike", "f"] {
        fs::write(&file, content).unwrap();
        let error = store.write_layer(&diff_id, &mut io::sink()).unwrap_err();
        assert!(matches!(error, Error::Damaged { .. }), "{error}");
    }
}

#[test]
fn images_survive_a_restart() {
    let (_dir, store) = store();
    let id = commit(&store, &[layer("a"), layer("bc")], &["nginx", "nginx:1"]);
    let image = store.image(&id).unwrap();
    assert_eq!((image.size, image.created.as_deref()), (3, Some("2024-01-01T00:00:00Z")));
    let names: Vec<String> = image.tags.iter().map(ImageName::familiar).collect();
    assert_eq!(names, ["nginx:1", "nginx:latest"]);
    let dir = store.dir.clone();
    drop(store);
    fs::create_dir(dir.join("layers/.1-2.new")).unwrap();
    let store = Store::open(&dir).unwrap();
    assert_eq!(store.images(), [image]);
    assert_eq!(store.config(&id).unwrap().config.cmd, ["sh"]);
    assert_eq!(count(&store, "layers"), 2);
}

#[test]
fn layers_without_image_are_kept_until_the_next_boot() {
    let (_dir, store) = store();
    let bytes = layer("a");
    let id = Digest::of(&bytes);
    store.unpack(&id, &bytes[..]).unwrap();
    let store = Store::open(&store.dir).unwrap();
    assert!(store.has_layer(&id));
    // The layer's files may be empty after a crash of the machine.
    let path = store.layer_dir(&id).join("layer.json");
    let earlier = Layer { boot: "earlier".to_owned(), ..store.layer(&id).unwrap() };
    fs::write(path, serde_json::to_vec(&earlier).unwrap()).unwrap();
    assert!(!Store::open(&store.dir).unwrap().has_layer(&id));
}

#[test]
fn unsynced_images_are_kept_only_if_they_are_intact() {
    let (_dir, store) = store();
    let synced = commit(&store, &[layer("a")], &["a"]);
    store.sync().unwrap();
    let [intact, _, earlier, torn] =
        ["b", "c", "d", "e"].map(|name| commit(&store, &[layer("a"), layer(name)], &[name]));
    fs::write(store.layer_dir(&Digest::of(&layer("c"))).join("files/c"), "").unwrap();
    store.change_record(&earlier, |record| record.unsynced = Some("earlier".into())).unwrap();
    fs::write(store.image_dir(&torn).join("image.json"), "").unwrap();

    let store = Store::open(&store.dir).unwrap();
    let left: BTreeSet<Digest> = store.images().iter().map(|image| image.id).collect();
    assert_eq!(left, [synced, intact].into());
    assert!(store.resolve("c:latest").is_err() && !store.has_layer(&Digest::of(&layer("c"))));
    assert_eq!(commit(&store, &[layer("a"), layer("e")], &["e"]), torn);
}

#[test]
fn image_with_a_missing_layer_is_refused() {
    let (_dir, store) = store();
    let config = config(&[Digest::of(b"x")]);
    let image = NewImage { config: &config, manifest: None, names: &[] };
    assert!(matches!(store.commit(&image), Err(Error::MissingLayer(_))));
    assert!(matches!(store.commit(&NewImage { config: b"{}", ..image }), Err(Error::Config(_))));
    assert_eq!(count(&store, "images"), 0);
}

#[test]
fn images_are_found_by_name_id_and_digest() {
    let (_dir, store) = store();
    let (one, two) = (commit(&store, &[layer("a")], &["a"]), commit(&store, &[layer("b")], &[]));
    let pinned = format!("a@{}", Digest::of(b"manifest"));
    store.tag(&pinned.parse().unwrap(), &one).unwrap();
    for reference in [
        "a",
        "docker.io/library/a:latest",
        &one.to_string(),
        &one.hex(),
        &one.hex()[..12],
        &pinned,
        &pinned.replace('@', ":other@"),
        &Digest::of(b"manifest").to_string(),
    ] {
        assert_eq!(store.resolve(reference).unwrap(), one, "{reference}");
    }
    for missing in ["", "b", "a:1", "sha256:", &Digest::of(b"other").to_string()] {
        assert!(matches!(store.resolve(missing), Err(Error::NotFound(_))), "{missing}");
    }
    // A name moves to the image that gets it last.
    store.tag(&"a".parse().unwrap(), &two).unwrap();
    assert_eq!(store.resolve("a").unwrap(), two);
    assert!(store.image(&one).unwrap().tags.is_empty());
    assert!(store.untag(&"a".parse().unwrap()).unwrap());
    assert!(!store.untag(&"a".parse().unwrap()).unwrap());
}

#[test]
fn names_images_and_layers_are_removed() {
    let (_dir, store) = store();
    let id = commit(&store, &[layer("a"), layer("shared")], &["a", "b"]);
    let other = commit(&store, &[layer("shared")], &["c"]);
    let (none, used) = (BTreeSet::new(), BTreeSet::from([id]));
    assert!(matches!(store.remove(&id.hex(), false, &none), Err(Error::SeveralNames { .. })));
    let removed = store.remove("b", false, &used).unwrap();
    assert_eq!((removed.untagged.len(), removed.images.len()), (1, 0));
    assert!(matches!(store.remove("a", false, &used), Err(Error::InUse(_))));
    let removed = store.remove("a", true, &used).unwrap();
    assert_eq!((removed.untagged.len(), removed.images.len()), (1, 0));
    assert!(store.prune(true, &BTreeSet::from([id, other])).unwrap().images.is_empty());
    let removed = store.prune(false, &none).unwrap();
    assert_eq!((removed.images, removed.layers), (vec![id], vec![Digest::of(&layer("a"))]));
    assert_eq!(removed.freed, 1);
    let removed = store.remove(&other.hex()[..12], false, &none).unwrap();
    assert_eq!((removed.images, removed.layers.len()), (vec![other], 1));
    assert_eq!((count(&store, "images"), count(&store, "layers")), (0, 0));
}

#[test]
fn prune_keeps_a_build_that_has_just_been_sent() {
    let (_dir, store) = store();
    let id = store.commit_pulled(&NewImage { config: &config(&[]), manifest: None, names: &[] });
    let id = id.unwrap();
    assert!(store.prune(true, &BTreeSet::new()).unwrap().images.is_empty());
    let long_ago = std::time::SystemTime::UNIX_EPOCH;
    fs::File::open(store.image_dir(&id)).unwrap().set_modified(long_ago).unwrap();
    assert_eq!(store.prune(true, &BTreeSet::new()).unwrap().images, [id]);
}

#[test]
fn prune_removes_the_layers_that_no_image_has_and_no_pull_holds() {
    let (_dir, store) = store();
    let (abandoned, hold) = store.unpack_unknown(&layer("a")[..]).unwrap();
    drop(hold);
    let (held, _hold) = store.unpack_unknown(&layer("b")[..]).unwrap();
    let removed = store.prune(false, &BTreeSet::new()).unwrap();
    assert_eq!((removed.layers, removed.freed), (vec![abandoned], 1));
    assert_eq!(store.layers().unwrap(), [held]);
}

#[test]
fn held_layers_are_not_removed() {
    let (_dir, store) = store();
    let bytes = layer("a");
    let layers = [Digest::of(&bytes)];
    let id = commit(&store, std::slice::from_ref(&bytes), &[]);
    let hold = store.hold(&layers);
    store.remove(&id.hex(), false, &BTreeSet::new()).unwrap();
    assert!(store.has_layer(&layers[0]));
    drop(hold);
    assert_eq!(store.remove_unused(&layers).unwrap(), (layers.to_vec(), 1));
}

/// Returns the directories of the attributes layer, with owner and mode.
fn attributes(layers: &[Vec<u8>]) -> Vec<(String, u32, u32)> {
    use std::os::unix::fs::MetadataExt;
    fn walk(dir: &Path, root: &Path, found: &mut Vec<(String, u32, u32)>) {
        let meta = fs::metadata(dir).unwrap();
        let path = dir.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
        found.push((path, meta.uid(), meta.mode() & 0o7777));
        let mut below: Vec<PathBuf> =
            fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
        below.sort();
        below.iter().for_each(|dir| walk(dir, root, found));
    }
    let (_dir, store) = store();
    let id = commit(&store, layers, &[]);
    let (root, mut found) = (store.image_dir(&id).join("attributes"), Vec::new());
    if root.exists() {
        walk(&root, &root, &mut found);
    }
    found
}

#[test]
fn implied_directories_get_the_attributes_of_lower_layers() {
    let lower = archive(&[
        Entry::dir("./", 0o711),
        Entry { owner: (33, 33), ..Entry::dir("a", 0o700) },
        Entry::dir("a/plain", 0o755),
        Entry { owner: (7, 7), ..Entry::dir("a/plain/b", 0o2755) },
        Entry::dir("usual", 0o755),
    ]);
    let upper = |entry| archive(&[Entry::dir("./", 0o711), entry]);
    let all = vec![
        (String::new(), 0, 0o711),
        ("a".to_owned(), 33, 0o700),
        ("a/plain".to_owned(), 0, 0o755),
        ("a/plain/b".to_owned(), 7, 0o2755),
    ];
    let file = upper(Entry::file("a/plain/b/f", b""));
    assert_eq!(attributes(&[lower.clone(), file.clone()]), all);
    // Several layers may imply the same directory.
    assert_eq!(attributes(&[lower.clone(), file.clone(), upper(Entry::file("a/g", b""))]), all);
    // The topmost entry wins, and hidden directories are ignored.
    let root = archive(&[Entry::file("f", b"")]);
    assert_eq!(attributes(&[lower.clone(), root]), all[..1]);
    assert_eq!(attributes(&[lower.clone(), upper(Entry::file("usual/f", b""))]), []);
    assert_eq!(attributes(&[lower.clone(), upper(Entry::file(".wh.a", b"")), file.clone()]), []);
    let opaque = upper(Entry::file("a/.wh..wh..opq", b""));
    assert_eq!(attributes(&[lower, opaque, file]), all[..2]);
}
