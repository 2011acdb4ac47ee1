//! Layers, archives of images, and the texts of registries.

use std::fs;

use tempfile::TempDir;
use weft_image::{
    config::{ImageConfig, Options, RunConfig},
    digest::Digest,
    fuzzing,
    manifest::Document,
    name::ImageName,
    platform::Platform,
    store::Store,
};

fn directory() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

fn open(dir: &TempDir) -> Store {
    fuzzing::store(dir.path()).expect("an empty store opens")
}

/// Corrects the checksums of tar headers, which random changes would hardly ever get right.
fn with_checksums(input: &[u8]) -> Vec<u8> {
    let mut archive = input.to_vec();
    let (blocks, _) = archive.as_chunks_mut::<512>();
    for block in blocks.iter_mut().filter(|block| block[257..].starts_with(b"ustar")) {
        block[148..156].fill(b' ');
        let sum: u32 = block.iter().copied().map(u32::from).sum();
        block[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
    }
    archive
}

/// A layer is rebuilt byte for byte, or is refused and leaves nothing.
pub fn layer(input: &[u8]) {
    let (dir, archive) = (directory(), with_checksums(input));
    let (store, id) = (open(&dir), Digest::of(&archive));
    let accepted = store.unpack(&id, &archive[..]).is_ok();
    let layers = fs::read_dir(dir.path().join("layers")).expect("the store exists");
    assert_eq!(layers.count(), usize::from(accepted));
    if accepted {
        let mut rebuilt = Vec::new();
        store.write_layer(&id, &mut rebuilt).expect("the layer can be rebuilt");
        assert!(rebuilt == archive);
    }
}

/// A loaded image can be saved, and loads again with the same ID.
pub fn archive(input: &[u8]) {
    let (dir, platform) = (directory(), Platform::host());
    let store = open(&dir);
    for image in store.load(&with_checksums(input)[..], &platform).unwrap_or_default() {
        let mut saved = Vec::new();
        store.save(&[image.id.to_string()], &mut saved).expect("the image can be saved");
        assert_eq!(store.load(&saved[..], &platform).expect("the archive loads")[0].id, image.id);
    }
}

pub fn recipe(input: &[u8]) {
    let dir = directory();
    fs::write(dir.path().join("f"), "content").expect("the directory can be written");
    let _ = fuzzing::recipe(input, dir.path());
}

/// Manifests, configs, headers, credentials, names, platforms and instructions.
pub fn texts(input: &[u8]) {
    fuzzing::headers(input);
    fuzzing::credentials(input);
    if let Ok(Document::Index(index)) = Document::parse(input) {
        let _ = index.select(&Platform::host());
    }
    if let Ok(config) = serde_json::from_slice::<ImageConfig>(input) {
        let _ = config.config.merge(&Options::default());
        let written = serde_json::to_vec(&config).expect("a config can be written");
        assert_eq!(serde_json::from_slice(&written).ok(), Some(config));
    }
    let Ok(text) = std::str::from_utf8(input) else { return };
    if let Ok(name) = ImageName::parse(text) {
        assert_eq!(ImageName::parse(&name.to_string()).ok(), Some(name));
    }
    if let Ok(platform) = text.parse::<Platform>() {
        assert_eq!(platform.to_string().parse(), Ok(platform));
    }
    let mut config = RunConfig::default();
    assert!(config.apply(text).is_ok() || config == RunConfig::default());
}
