//! Images for tests.

use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

use super::{NewImage, Store};
use crate::digest::Digest;
use crate::name::ImageName;
use crate::tar::testing::{Entry, archive};

pub(crate) fn store() -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&dir.path().join("images")).unwrap();
    (dir, store)
}

pub(crate) fn layer(name: &str) -> Vec<u8> {
    archive(&[Entry::file(name, name.as_bytes())])
}

pub(crate) fn config(diff_ids: &[Digest]) -> Vec<u8> {
    let json = serde_json::json!({
        "architecture": "amd64",
        "os": "linux",
        "created": "2024-01-01T00:00:00Z",
        "config": { "Cmd": ["sh"] },
        "rootfs": { "type": "layers", "diff_ids": diff_ids },
    });
    json.to_string().into_bytes()
}

/// Unpacks the archives and creates an image from them.
pub(crate) fn commit(store: &Store, layers: &[Vec<u8>], names: &[&str]) -> Digest {
    let diff_ids: Vec<Digest> = layers.iter().map(|layer| Digest::of(layer)).collect();
    for (layer, diff_id) in layers.iter().zip(&diff_ids) {
        store.unpack(diff_id, &layer[..]).unwrap();
    }
    let names: Vec<ImageName> = names.iter().map(|name| name.parse().unwrap()).collect();
    let image = NewImage { config: &config(&diff_ids), manifest: None, names: &names };
    store.commit(&image).unwrap()
}

/// Gives the test its own mount namespace.
pub(crate) fn enter_mount_namespace() {
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    let none = None::<&str>;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).unwrap();
}

/// Creates the upper, work and root directories of an overlay.
pub(crate) fn make_dirs(base: &Path) -> [PathBuf; 3] {
    let dirs = ["upper", "work", "root"].map(|name| base.join(name));
    dirs.iter().for_each(|dir| std::fs::create_dir(dir).unwrap());
    dirs
}
